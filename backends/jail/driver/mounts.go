package driver

import (
	"fmt"
	"strings"

	"github.com/tlspu/keel/backends/jail/storage"
)

// Values of storage.Mount.Source that are not paths.
const (
	// Tmpfs is the source of every tmpfs mount.
	Tmpfs = "tmpfs"
	// Replaced is the source of a volume whose path no longer leads to the file or directory that was mounted.
	Replaced = "a replaced file or directory"
)

// CheckMount reports whether the source is already mounted at the target, according to the given list of mounts. It
// returns an error if something else is mounted at or below the target. It also returns an error if the target lies
// inside a shared volume, where the processes of another jail could change where the path leads.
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
			return false, fmt.Errorf("%s is already mounted below the target, at %s: %w",
				one.Source, one.Target, ErrExists)
		case one.Source == Tmpfs: // every tmpfs is a separate file system, so it is never shared
		case strings.HasPrefix(target, one.Target+"/") && strings.HasPrefix(one.Target, root+"/"):
			for _, other := range list {
				if other.Source == one.Source && other.Target != one.Target {
					return false, fmt.Errorf(
						"the target is inside a shared volume, and %s is mounted at %s too: "+
							"choose a mountPath outside that volume",
						other.Source, other.Target)
				}
			}
		}
	}

	return false, nil
}
