package rootfs

import (
	"strings"
)

// Within reports whether path is dir or below it.
func Within(path, dir string) bool {
	return strings.HasPrefix(path+"/", strings.TrimSuffix(dir, "/")+"/")
}
