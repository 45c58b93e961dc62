package mount

import (
	"slices"

	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/host"
)

// mount, umount and swapon follow every symlink, and so does the system when it reads fstab at the next boot. Keel
// cannot resolve a path for the next boot, so it accepts only paths that no untrusted user can redirect.

// paths returns the host paths that mounting or unmounting resolves, the mount point first.
func (m mount) paths() []string {
	if m.absent {
		return []string{m.path}
	}

	return host.FstabPaths(m.String())
}

// checkPaths returns an error if an untrusted user could redirect one of the paths of the mount. isListed says
// whether fstab has the mount point already.
func (m mount) checkPaths(files *host.View, isListed bool) error {
	for i, name := range m.paths() {
		check := files.CheckFixed
		if i == 0 && (m.absent || isListed) {
			check = files.CheckFixedWhileMounted // the next boot gets no new mount point
		}

		err := check(name)

		// Ensure creates a missing mount point, and then checks it again.
		isCreated := i == 0 && !m.absent && host.IsMissing(err)
		if err != nil && !isCreated {
			return err
		}
	}

	return nil
}

// needsPaths reports whether correcting the drift passes a path to a program, now or at the next boot. Removing an entry
// from fstab does not, so an unsafe entry can always be declared absent.
func (o observation) needsPaths(absent bool) bool {
	if absent {
		return o.live().Verdict == drift.Drift
	}

	return !o.report().InSync()
}

// refuse makes err, unless it is nil, the reason why the drift cannot be corrected.
func (o *observation) refuse(err error) {
	hasDrifted := func(f drift.Finding) bool { return f.Verdict == drift.Drift }

	if i := slices.IndexFunc(o.report(), hasDrifted); err != nil && i >= 0 {
		o.observed[i].Note = err.Error()
	}
}
