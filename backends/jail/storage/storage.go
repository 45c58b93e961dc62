// Package storage is the lowest layer of the jail backend: it deals with files and disk space, and knows nothing of
// drivers or running jails. This package has what its subpackages and their callers share, such as [ErrNoSpace].
//
// The subpackages copy volumes (volumefs), unpack images (imagefs), read the root of a jail (rootfs) and run restic.
// Those files may be hostile, so the work happens in a child process (filework) with limited rights (confined).
package storage

import "github.com/tlspu/keel/api/jailapi"

var (
	// ErrBusy means that a mount or a process still uses the object.
	ErrBusy = jailapi.NewError(jailapi.Conflict, "busy")

	// ErrNoSpace means that the disk is full, or would have less than MinFreeSpace left.
	ErrNoSpace = jailapi.NewError(jailapi.NoCapacity, "not enough space")
)

// MinFreeSpace is the number of bytes that images and snapshots leave for running jails and their records.
const MinFreeSpace = 256 << 20

// A Mount is one entry in the mount table of the host. Target is a path of the host, so for a volume it begins
// with the root of the jail.
type Mount struct {
	Source string `json:"source"`
	Target string `json:"target"`
}
