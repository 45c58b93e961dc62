package rootfs

import (
	"errors"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
)

// Within reports whether a path is at or below the given directory.
func Within(path, dir string) bool {
	return strings.HasPrefix(path+"/", strings.TrimSuffix(dir, "/")+"/")
}

// CoveredBy reports whether a path is at or below one of the given directories.
func CoveredBy(file string, dirs []string) bool {
	return slices.ContainsFunc(dirs, func(dir string) bool { return Within(path.Clean(file), dir) })
}

// Overlap reports whether one of two paths is Within the other.
func Overlap(a, b string) bool { return Within(a, b) || Within(b, a) }

// ExistingPart returns the longest leading part of an absolute host path that exists. A path that cannot be checked,
// for example for lack of permission, is treated as existing.
func ExistingPart(file string) string {
	for {
		if _, err := os.Lstat(file); !errors.Is(err, fs.ErrNotExist) {
			return file
		}

		file = filepath.Dir(file)
	}
}

// maxSymlinks is the number of symlinks that Follow resolves. filepath.EvalSymlinks has the same limit.
const maxSymlinks = 255

// A Lookup records how [Follow] has resolved an absolute path on the host.
type Lookup struct {
	// Entries lists every directory entry that was visited, including the entries in the targets of symlinks. Only the
	// last element of each path can be a symlink.
	Entries []string
	// Symlinks lists the Entries that were symlinks.
	Symlinks []string
	// Target is the resolved path. The file may not exist. If the symlinks form a loop, Target is itself a symlink.
	Target string
}

// Follow resolves the symlinks in an absolute host path, and records each step. It reads each symlink only once, so the
// result is consistent even if the symlinks change meanwhile.
func Follow(file string) Lookup {
	lookup := Lookup{Target: "/"}

	for names := strings.Split(file, "/"); len(names) > 0; {
		entry := filepath.Join(lookup.Target, names[0])
		lookup.Entries = append(lookup.Entries, entry)
		names = names[1:]

		target, err := os.Readlink(entry)
		if err != nil || len(lookup.Symlinks) == maxSymlinks {
			lookup.Target = entry
			continue
		}

		if filepath.IsAbs(target) {
			lookup.Target = "/"
		}

		lookup.Symlinks = append(lookup.Symlinks, entry)
		names = append(strings.Split(target, "/"), names...)
	}

	return lookup
}
