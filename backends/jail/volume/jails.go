package volume

import (
	"context"
	"slices"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/volume/metadata"
	"github.com/tlspu/keel/core/command"
)

// Jails is the interface through which this package lists, pauses and stops the jails that use volumes. Package manager
// implements it. It is called concurrently.
type Jails interface {
	// List returns all jails, sorted by name. It does not wait for any.
	List() []Jail

	// Reserve calls check while no jail is being admitted. Unless that fails, no jail that declares the volume is
	// admitted until release is called. It returns driver.ErrBusy if the volume is reserved already.
	Reserve(volume string, check func() error) (release func(), err error)

	// Hold calls capture with the driver's names of the sorted jails. Meanwhile none of them is started or
	// probed. It reports whether any is running. It fails if one runs on another directory than a volume has.
	Hold(ctx context.Context, jails, volumes []string, capture func(hostNames []string) error) (running bool, err error)

	// Evict takes a step towards stopping a jail that [Guard.Evicts]. It reports whether the jail has stopped,
	// and has no volume mounted.
	Evict(ctx context.Context, jail string) (left bool)

	// Readmit starts a jail that was evicted, without a backoff.
	Readmit(ctx context.Context, jail string)

	// Exec runs a command in a jail, and fails unless that exits with 0.
	Exec(ctx context.Context, jail string, argv []string, streams command.Streams) error

	// DatasetsChanged says that earlier listings of the host are out of date.
	DatasetsChanged()
}

// A Jail describes a jail to this package: whether it runs, which volumes it mounts, and which backups it declares.
type Jail struct {
	Name    string
	Owner   jailapi.Owner // empty if its record is unreadable
	Ready   bool
	Running bool

	// IsDown is true if its command is known not to be running.
	IsDown bool

	// Unreadable is why its record cannot be read. It may then use any volume.
	Unreadable error

	// Volumes includes those of its next version, and of the one that it may return to.
	Volumes []string

	// Backups has the backup settings of the volumes that the jail has used.
	Backups []DeclaredBackup

	// Unprotected are the volumes that it declares without a backup.
	Unprotected []string

	// Trial is nil unless it has an update that can be rolled back.
	Trial *Trial
}

// A DeclaredBackup holds the backup settings of one volume from a jail's spec, with the values of the repository's
// Secret.
type DeclaredBackup struct {
	metadata.Plan

	Volume   string
	HostPath string
	Values   apijail.SecretData // of its Secret

	// Sensitive has the secret values that the jail gets, which the error of a dump must not show.
	Sensitive []string
}

// A Trial is an update of a jail that can be rolled back with its data.
type Trial struct {
	Postponed bool   // it begins when the jail is started, and needs no volume until then
	Snapshot  string // the one to return to; empty: not taken yet
}

func (j Jail) isOnTrial() bool { return j.Trial != nil && !j.Trial.Postponed }

func (j Jail) declaresAny(volumes ...string) bool {
	return slices.ContainsFunc(volumes, func(volume string) bool { return slices.Contains(j.Volumes, volume) })
}

// usersOf returns the names of the jails that declare one of the volumes. It is never nil.
func usersOf(jails []Jail, volumes ...string) []string {
	names := []string{}
	for _, jail := range jails {
		if jail.declaresAny(volumes...) {
			names = append(names, jail.Name)
		}
	}

	return names
}

// mayBeWritten reports whether a jail may be running on one of the volumes.
func mayBeWritten(jails []Jail, volumes ...string) bool {
	return slices.ContainsFunc(jails, func(jail Jail) bool {
		return jail.Unreadable != nil || (!jail.IsDown && jail.declaresAny(volumes...))
	})
}
