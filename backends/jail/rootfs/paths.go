package rootfs

import (
	"path"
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
