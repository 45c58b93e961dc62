package mount

import (
	"slices"

	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/host"
)

// This file protects against users who redirect a path with a symlink. mount, umount and swapon follow every symlink,
// and so does the system when it reads fstab at the next boot. Keel cannot resolve a path for the next boot, so it
// accepts only paths that no untrusted user can redirect.

// paths returns the host paths that mount or umount will resolve. The mount point is first.
func (m mount) paths() []string {
	if m.absent {
		return []string{m.path}
	}

	return host.FstabPaths(m.String())
}

// checkPaths returns an error if an untrusted user could redirect one of the mount's paths, for example by replacing a
// directory with a symlink. The isListed argument says whether fstab already has an entry for the mount point.
func (m mount) checkPaths(files *host.View, isListed bool) error {
	for i, name := range m.paths() {
		check := files.CheckFixed
		if i == 0 && (m.absent || isListed) {
			check = files.CheckFixedWhileMounted // Keel adds no new mount point for the next boot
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

// needsPaths reports whether correcting the drift makes mount or umount use the declared paths, now
// or at the next boot. If so, the caller must check that no untrusted user can redirect them.
func (o observation) needsPaths(absent bool) bool {
	// Removing an entry from fstab uses no path, so an unsafe entry can always be declared absent.
	if absent {
		return o.live().Verdict == drift.Drift
	}

	return !o.report().InSync()
}

// refuse marks the observed drift as impossible to correct, with err as the reason. It does nothing
// if err is nil or there is no drift.
func (o *observation) refuse(err error) {
	hasDrifted := func(f drift.Finding) bool { return f.Verdict == drift.Drift }

	if i := slices.IndexFunc(o.report(), hasDrifted); err != nil && i >= 0 {
		o.observed[i].Note = err.Error()
	}
}
