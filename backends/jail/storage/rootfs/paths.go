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

// Within reports whether path is dir or below it.
func Within(path, dir string) bool {
	return strings.HasPrefix(path+"/", strings.TrimSuffix(dir, "/")+"/")
}

// CoveredBy reports whether file is one of dirs, or below one.
func CoveredBy(file string, dirs []string) bool {
	return slices.ContainsFunc(dirs, func(dir string) bool { return Within(path.Clean(file), dir) })
}

// Overlap reports whether one of two paths is Within the other.
func Overlap(a, b string) bool { return Within(a, b) || Within(b, a) }

// ExistingPart returns an absolute path of the host without the components that are known to be missing.
func ExistingPart(file string) string {
	for {
		if _, err := os.Lstat(file); !errors.Is(err, fs.ErrNotExist) {
			return file
		}

		file = filepath.Dir(file)
	}
}

// maxSymlinks is how many filepath.EvalSymlinks follows.
const maxSymlinks = 255

// A Lookup is the way from an absolute path of the host to its file.
type Lookup struct {
	// Entries has the directory entries on the way, including those in the targets of symlinks. Only the last
	// element of each can be a symlink.
	Entries []string
	// Symlinks has those entries that were symlinks.
	Symlinks []string
	// Target is where the path leads. It may be missing, and is a symlink if there is a loop.
	Target string
}

// Follow reads each symlink in a path once, so that the result is consistent even while they change.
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
