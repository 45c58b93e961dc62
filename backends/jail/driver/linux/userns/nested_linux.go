package userns

import (
	"math"

	"github.com/moby/sys/user"
)

// LastGID returns the end of the widest range of groups that begins with 0 and that the kernel accepts from this
// process. Inside a container such as LXC's, that is usually 65535.
func LastGID() int64 {
	mappings, err := user.ParseIDMapFile("/proc/self/gid_map")
	if err != nil {
		return math.MaxInt32 // a kernel without user namespaces has no such file
	}

	return lastID(mappings)
}

// lastID skips IDs that are passed through from below the container's root, because the kernel compares the host's IDs.
func lastID(mappings []user.IDMap) (last int64) {
	var root int64

	for _, m := range mappings {
		if m.ID == 0 {
			root = m.ParentID
		}
	}

	for _, m := range mappings {
		if m.ParentID >= root {
			last = max(last, m.ID+m.Count-1)
		}
	}

	return min(last, math.MaxInt32)
}

// IsNested reports whether this process runs in a user namespace itself, as in LXC.
func IsNested() bool { return LastGID() < math.MaxInt32 }
