package driver

import (
	"context"
	"time"

	"github.com/tlspu/keel/api/jailapi"
)

// SnapshotRemedies are those for Driver.CopiesForSnapshots.
const SnapshotRemedies = "declare a backup.dump, or put --state-dir on XFS or btrfs"

// SnapshotWarning explains Driver.CopiesForSnapshots.
const SnapshotWarning = "this file system, like ext4, cannot take snapshots, so a backup of files needs room for a copy, " +
	"and pauses its jail to copy those that change: " + SnapshotRemedies

// ErrPauseExceeded means that a snapshot needed a longer pause than it was allowed.
var ErrPauseExceeded = jailapi.NewError(jailapi.Conflict, "the pause was too long")

// Snapshots keeps earlier states of volumes. A snapshot has a name of lower-case letters, digits and
// hyphens, and holds one or more volumes, which are named by their datasets. It keeps owners, modes,
// times, links, extended attributes and holes.
//
// The caller makes only one call at a time for each volume, apart from List, Recover and Read. It does not
// destroy a snapshot that is being read, and destroys the snapshots of a volume before the volume.
type Snapshots interface {
	// List returns the sorted volumes of each snapshot, by its name.
	List(ctx context.Context) (map[string][]string, error)

	// Take captures volumes at one instant, while jails may write to them. The snapshot appears with
	// all of them or not at all. ErrNotFound: a volume is missing. ErrExists: the name is taken.
	// It may also return ErrNoSpace and ErrPauseExceeded.
	Take(ctx context.Context, name string, volumes []string, options TakeOptions) error

	// Add makes a snapshot of what fill writes to a private directory. The volume is not changed.
	// ErrExists: the name is taken.
	Add(ctx context.Context, name, volume string, fill func(dir string) error) error

	// Read calls read with a directory that has a volume's content in a snapshot, and must not be
	// changed. ErrNotFound: the snapshot lacks the volume.
	Read(ctx context.Context, name, volume string, read func(dir string) error) error

	// Restore replaces the content of volumes with that in a snapshot. All snapshots stay. ErrNotFound:
	// a volume is missing, or the snapshot lacks it. ErrBusy: a volume is mounted. ErrExists:
	// Restoration.Keep is taken. It may also return ErrNoSpace.
	//
	// It changes all volumes or none. If it is interrupted in between, Datasets.List shows those
	// that still have to change as Unknown, until Recover has changed them.
	Restore(ctx context.Context, r Restoration) error

	// Recover completes interrupted restores, and removes what they have left.
	Recover(ctx context.Context) error

	// Destroy removes a volume from a snapshot, which is gone with its last volume. ErrNotFound: the
	// snapshot lacks the volume.
	Destroy(ctx context.Context, name, volume string) error
}

// TakeOptions configure Snapshots.Take on a file system without snapshots, such as ext4. The driver then copies the
// volumes, and pauses their jails for the last part.
type TakeOptions struct {
	// PauseLimit is the time after which the jails resume, even if the agent has been killed.
	PauseLimit time.Duration

	// Hold calls capture with the jails to suspend, and keeps others from writing until that
	// returns. Nil means that nothing writes.
	Hold func(ctx context.Context, capture func(jails []string) error) error

	// Volatile allows a power failure to damage the snapshot, which spares writing it to the disk. The
	// next agent must not read it.
	Volatile bool
}

// A Restoration holds the arguments of Snapshots.Restore: the snapshot, the volumes to restore from it, and the name
// under which their present content is kept.
type Restoration struct {
	Snapshot string
	Volumes  []string

	// Consume allows the snapshot to lose its content, which may spare a copy. The caller destroys it afterwards.
	Consume bool

	// Keep is the name of a new snapshot, which gets the content that is replaced.
	Keep string

	// Unmount, if set, is called once everything slow is prepared. It must stop the jails that use
	// the volumes. After an error, nothing is changed.
	Unmount func(ctx context.Context) error
}

// RestoreUnfinished is the Dataset.Unknown of a volume that waits for Snapshots.Recover.
const RestoreUnfinished = "a restore of this volume is unfinished"
