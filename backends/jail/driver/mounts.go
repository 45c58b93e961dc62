package driver

import (
	"fmt"
	"strings"

	"github.com/tlspu/keel/backends/jail/storage"
)

// Sources of a Mounted that are no path.
const (
	// Tmpfs is that of every mount of that type.
	Tmpfs = "tmpfs"
	// Replaced is that of a volume whose path now leads to another file or directory, or to none.
	Replaced = "a replaced file or directory"
)

// CheckMount reports whether source is mounted at target, or why it cannot be. The processes of
// other jails could change a path in a volume that they share.
func CheckMount(list []storage.Mount, source, root, target string) (there bool, err error) {
	top := ""
	for _, one := range list {
		if one.Target == target {
			top = one.Source
		}
	}

	switch top {
	case source:
		return true, nil
	case "":
	default:
		return false, fmt.Errorf("%s is mounted there: %w", top, ErrExists)
	}

	for _, one := range list {
		switch {
		case strings.HasPrefix(one.Target, target+"/"):
			return false, fmt.Errorf("%s is mounted in it, at %s: %w", one.Source, one.Target, ErrExists)
		case one.Source == Tmpfs: // each is another file system
		case strings.HasPrefix(target, one.Target+"/") && strings.HasPrefix(one.Target, root+"/"):
			for _, other := range list {
				if other.Source == one.Source && other.Target != one.Target {
					return false, fmt.Errorf(
						"it lies in a shared volume, and %s is mounted at %s too: mount it elsewhere",
						other.Source, other.Target)
				}
			}
		}
	}

	return false, nil
}
