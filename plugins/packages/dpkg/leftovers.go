package dpkg

import (
	"context"
	"errors"
	"path"
	"slices"
	"strings"
)

// downloads is where apt keeps a package at least until the package is installed.
const downloads = "/var/cache/apt/archives"

// listUnowned is a script that prints the paths in the package file $0 that no installed package owns.
const listUnowned = `dpkg-deb --fsys-tarfile "$0" | tar --quoting-style=literal -t | sed 's,^\.,,' |
grep -vxF $(printf -- '-f %s ' /var/lib/dpkg/info/*.list)`

// deleteStrays deletes the new files of a package that dpkg was unpacking when it was killed. dpkg had not yet listed
// those files, so it would never remove them. They rarely do harm, so errors are ignored.
func (r *restoration) deleteStrays(ctx context.Context) {
	downloaded, _ := r.Files.List(downloads)

	for _, c := range r.transaction {
		name, _, _ := strings.Cut(c.Name, ":")
		prefix := name + "_" + strings.ReplaceAll(c.To, ":", "%3a") + "_"

		at := slices.IndexFunc(downloaded, func(file string) bool { return strings.HasPrefix(file, prefix) })
		if at < 0 || r.found[c.Name].status != "half-installed" {
			continue
		}

		out, _ := r.query(ctx, "sh", "-c", listUnowned, path.Join(downloads, downloaded[at]))

		// dpkg writes conffiles later, so such a file in /etc is somebody else's.
		strays := slices.DeleteFunc(strings.Split(out, "\n"), func(file string) bool {
			return file == "" || strings.HasSuffix(file, "/") || strings.HasPrefix(file, "/etc/")
		})

		_ = r.deleteNewer(ctx, strays, "-maxdepth", "0", "!", "-type", "d")
	}
}

// deleteNewConffiles deletes the conffiles that came with the newer versions, unless someone has edited them. dpkg would
// leave them in place, where the earlier versions may fail to read them.
func (r *restoration) deleteNewConffiles(ctx context.Context) error {
	isKnown := map[string]bool{}

	var lost []string // the spares of the edited conffiles that are gone

	for _, m := range r.manifests {
		for name := range m.Conffiles {
			isKnown[name] = true
		}

		for name, spare := range m.Spares {
			if !r.exists(name) {
				lost = append(lost, spare)
			}
		}
	}

	var files []string

	for _, c := range copied(r.transaction) {
		if now := r.found[c.Name]; now.version == "" || now.version == c.From {
			continue
		}

		d, err := r.describe(ctx, r.found[c.Name])
		if err != nil {
			return err
		}

		for _, f := range d.files {
			wasMovedHere := func(spare string) bool { return r.run(ctx, nil, "cmp", "-s", "--", spare, f.location) == nil }

			state := d.conffiles[f.path]
			if isKnown[f.path] || state == "" {
				continue
			}

			if state == pristine || slices.ContainsFunc(lost, wasMovedHere) {
				files = append(files, f.location)
			}
		}
	}

	return r.deleteNewer(ctx, files, "-maxdepth", "0")
}

// recoverConffiles brings back the edited conffiles that a newer version has retired or moved; see
// dpkg-maintscript-helper(1).
func (r *restoration) recoverConffiles(ctx context.Context) (err error) {
	for _, m := range r.manifests {
		for name, state := range m.Conffiles {
			switch {
			case state == deleted, r.exists(name):
			case r.exists(name + ".dpkg-bak"):
				err = errors.Join(err, r.run(ctx, nil, "mv", "-T", "--", name+".dpkg-bak", name))
			case m.Spares[name] != "":
				err = errors.Join(err, r.copyFile(ctx, m.Spares[name], name))
			}
		}
	}

	return err
}

// deleteNewer deletes the files that find(1) selects with the given paths and tests, if they have changed since the
// copies were made.
func (r *restoration) deleteNewer(ctx context.Context, paths []string, tests ...string) error {
	paths = slices.DeleteFunc(paths, func(name string) bool { return !r.exists(name) })
	if len(paths) == 0 {
		return nil
	}

	return r.run(ctx, nil, slices.Concat([]string{"find"}, paths, tests, []string{"-cnewer", copied(r.transaction)[0].Copy, "-delete"})...)
}
