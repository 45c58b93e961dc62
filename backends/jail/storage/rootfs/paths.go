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
