// Package storage is the lowest layer of the jail backend: it deals with files and disk space, and knows nothing of
// drivers or running jails. This package defines what the subpackages share with their callers, such as the drivers and
// package volume: [ErrNoSpace], [Mount] and [Ballast].
//
// The subpackages copy volumes (volumefs), unpack images (imagefs), read the root of a jail (rootfs) and run restic.
// The files that they handle may be hostile, so the work runs in a child process (filework) with limited rights
// (confined).
package storage

import "github.com/tlspu/keel/api/jailapi"

var (
	// ErrBusy means that a mount or a process still uses the object.
	ErrBusy = jailapi.NewError(jailapi.Conflict, "busy")

	// ErrNoSpace means that the disk is full, or would have less than MinFreeSpace left.
	ErrNoSpace = jailapi.NewError(jailapi.NoCapacity, "not enough space")
)

// MinFreeSpace is the number of bytes that must remain free after an image or a snapshot is written. The space is
// reserved for running jails and their records.
const MinFreeSpace = 256 << 20

// A Mount is one entry in the mount table of the host. Target is a path on the host, so the Target of a volume begins
// with the root directory of the jail.
type Mount struct {
	Source string `json:"source"`
	Target string `json:"target"`
}
