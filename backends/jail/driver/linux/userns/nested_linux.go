package userns

import (
	"math"

	"github.com/moby/sys/user"
)

// LastGID returns the highest group ID N for which the kernel accepts the range "0 N" from this process, as in the
// sysctl net.ipv4.ping_group_range. Inside a container such as LXC, that is usually 65535.
func LastGID() int64 {
	mappings, err := user.ParseIDMapFile("/proc/self/gid_map")
	if err != nil {
		return math.MaxInt32 // a kernel without user namespaces has no such file
	}

	return lastID(mappings)
}

// lastID returns the highest ID N in a user namespace's mappings for which the kernel accepts "0 N"
// as a range. The kernel compares the two ends by their host IDs, so mappings below the host ID of
// 0 are skipped.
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

// IsNested reports whether this process itself runs in a user namespace, for example in an LXC container.
func IsNested() bool { return LastGID() < math.MaxInt32 }
