package driver

import (
	"context"
	"time"

	"github.com/tlspu/keel/api/jailapi"
)

// LibraryRemedy is advice for an operator whose volume is too large to be copied.
const LibraryRemedy = "set library: true for a volume that holds only independent files, such as photos"

// SnapshotRemedies is advice for an operator whose file system has no snapshots, so that Keel has
// to copy a volume to back it up.
const SnapshotRemedies = "declare a backup.dump, put --state-dir on XFS or btrfs, or " + LibraryRemedy

// SnapshotWarning warns an operator that the file system has no snapshots, so that Keel has to copy
// a volume to back it up.
const SnapshotWarning = "this file system, like ext4, cannot take snapshots, so a backup of files needs disk space " +
	"for a copy, and pauses the jail while it copies the files that have changed: " + SnapshotRemedies

// ErrPauseExceeded means that a snapshot could not be finished within the time for which its jails may be paused.
var ErrPauseExceeded = jailapi.NewError(jailapi.Conflict, "the pause was too long")

// Snapshots stores earlier states of volumes. One snapshot holds one or more volumes, which are identified by their
// dataset names. It preserves owners, modes, times, links, extended attributes and holes. The name of a snapshot
// consists of lower-case letters, digits and hyphens.
//
// The caller must make only one call at a time for each volume, except for List, Recover and Read. It must not destroy
// a snapshot that is being read, and must destroy the snapshots of a volume before the volume itself.
type Snapshots interface {
	// List returns the sorted volumes of each snapshot, by snapshot name.
	List(ctx context.Context) (map[string][]string, error)

	// Take captures the volumes at one instant, even while jails write to them. The snapshot is created with all the
	// volumes or not at all. Take returns ErrNotFound if a volume is missing, and ErrExists if the name is taken. It
	// may also return ErrNoSpace or ErrPauseExceeded.
	Take(ctx context.Context, name string, volumes []string, options TakeOptions) error

	// Add creates a snapshot of a volume from the files that fill writes to a private directory. The volume itself is
	// not changed. Add returns ErrExists if the name is taken.
	Add(ctx context.Context, name, volume string, fill func(dir string) error) error

	// Read calls read with a directory that shows a volume's content in a snapshot. read must not change the directory.
	// Read returns ErrNotFound if the snapshot does not contain the volume.
	Read(ctx context.Context, name, volume string, read func(dir string) error) error

	// Restore replaces the content of volumes with their content in a snapshot. It removes no snapshots.
	//
	// Restore changes all the volumes or none. If it is interrupted halfway, Datasets.List reports the remaining
	// volumes as Unknown until Recover has restored them too.
	//
	// It returns ErrNotFound if a volume does not exist or is not in the snapshot, ErrBusy if a volume is mounted, and
	// ErrExists if the name Restoration.Keep is taken. It may also return ErrNoSpace.
	Restore(ctx context.Context, r Restoration) error

	// Recover completes interrupted restores, and removes their temporary data.
	Recover(ctx context.Context) error

	// Destroy removes a volume from a snapshot. Removing the last volume removes the snapshot. Destroy returns
	// ErrNotFound if the snapshot does not contain the volume.
	Destroy(ctx context.Context, name, volume string) error
}

// TakeOptions configure Snapshots.Take on a file system without snapshots, such as ext4. There the driver copies the
// volumes, and pauses their jails during the last part of the copy.
type TakeOptions struct {
	// PauseLimit is the longest time for which the jails are paused. They then resume even if the agent has been
	// killed.
	PauseLimit time.Duration

	// Hold calls capture with the names of the jails to suspend, and blocks all other writers until capture returns. A
	// nil Hold means that nothing writes to the volumes.
	Hold func(ctx context.Context, capture func(jails []string) error) error

	// Volatile lets the driver skip flushing the snapshot to the disk. A power failure can then damage the snapshot, so
	// the agent must not read it after a restart.
	Volatile bool
}

// A Restoration holds the arguments of Snapshots.Restore: the snapshot, the volumes to restore from it, and the name
// under which their present content is kept.
type Restoration struct {
	Snapshot string
	Volumes  []string

	// Consume allows the driver to move the content out of the snapshot instead of copying it. The caller must destroy
	// the snapshot afterwards.
	Consume bool

	// Keep is the name of a new snapshot that preserves the content that the volumes had before the restore.
	Keep string

	// Unmount, if set, is called after the slow preparations are complete. It must stop the jails that use the volumes.
	// If it fails, Restore changes nothing.
	Unmount func(ctx context.Context) error
}

// RestoreUnfinished is the value of Dataset.Unknown for a volume whose restore Snapshots.Recover has yet to complete.
const RestoreUnfinished = "a restore of this volume is unfinished"
