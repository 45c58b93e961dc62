package volume

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/internal/task"
	"github.com/tlspu/keel/core/drift"
)

// Copies runs temporary copies of jails, which have no network and volumes of their own.
type Copies interface {
	// Prepare creates nothing yet. It refuses if no probe could tell whether the copy works.
	Prepare(jail string) (Copy, error)

	// RemoveAll removes all copies with their volumes, also those of an earlier agent.
	RemoveAll(ctx context.Context) error
}

// A Copy is a temporary copy of a jail.
type Copy interface {
	// Start calls restore with an empty directory for each volume that declares a backup, and starts the command.
	Start(ctx context.Context, restore func(volume, dir string) error) error

	// AwaitReady returns why the command has exited, or why its readiness probe still fails after timeout.
	AwaitReady(ctx context.Context, timeout time.Duration) error

	// Remove removes the copy with its volumes.
	Remove(ctx context.Context) error
}

// A Verifier starts copies of jails on their backups, one at a time for each jail. It never touches the
// original volumes.
type Verifier struct {
	options *Options
	backups *Backups
	turns   task.Locks   // by jail
	inUse   sync.RWMutex // has a reader for each copy that is needed
}

// Verify restores the latest backups of all volumes of a volume's jail into a Copy, and waits up to timeout for
// its readiness probe. It returns the backups that it has used.
func (v *Verifier) Verify(ctx context.Context, volume string, timeout time.Duration) ([]jailapi.Backup, error) {
	plan, err := v.backups.scheduler.planOf(volume)
	if err != nil {
		return nil, err
	}

	var used []jailapi.Backup

	err = v.options.Tasks.During(ctx, CopyTimeout, func(ctx context.Context) error {
		defer v.removeLeftovers(context.WithoutCancel(ctx))

		return v.turns.With(ctx, plan.jail.Name, func() (err error) {
			used, err = v.verify(ctx, plan.jail.Name, timeout)

			return err
		})
	})

	return used, err
}

// removeLeftovers removes the copies that a killed agent has left, or that were busy. While another copy is in use,
// it leaves that to the end of its verification.
func (v *Verifier) removeLeftovers(ctx context.Context) {
	if !v.inUse.TryLock() {
		return
	}
	defer v.inUse.Unlock()

	if err := v.options.Copies.RemoveAll(ctx); err != nil {
		v.options.Done(drift.Result{Target: "verify", Err: err})
	}
}

func (v *Verifier) verify(ctx context.Context, jail string, timeout time.Duration) (used []jailapi.Backup, err error) {
	v.inUse.RLock()
	defer v.inUse.RUnlock()

	temporary, err := v.options.Copies.Prepare(jail)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, temporary.Remove(context.WithoutCancel(ctx))) }()

	err = temporary.Start(ctx, func(volume, dir string) error {
		backup, err := v.extractLatest(ctx, volume, dir)
		used = append(used, backup)

		return err
	})
	if err != nil {
		return nil, err
	}

	if len(used) == 0 {
		return nil, driver.ErrNotFound.Withf("jail %s no longer declares a backup", jail)
	}

	if err := temporary.AwaitReady(ctx, timeout); err != nil {
		return nil, fmt.Errorf("jail %s does not work on backup %s: %w", jail, used[0].ID, err)
	}

	return used, nil
}

func (v *Verifier) extractLatest(ctx context.Context, volume, dir string) (jailapi.Backup, error) {
	source, err := v.backups.backupSource(ctx, volume)
	if err != nil {
		return jailapi.Backup{}, err
	}

	free, err := v.options.Driver.Datasets.Free(ctx)
	if err != nil {
		return jailapi.Backup{}, err
	}

	for _, backup := range slices.Backward(source.backups) {
		if described := describeBackup(backup, source.record); described.Own {
			return described, source.extract(ctx, backup, dir, free-driver.ReservedSpace)
		}
	}

	return jailapi.Backup{}, driver.ErrNotFound.Withf("volume %s has no backup yet: run keel volume backup %[1]s",
		volume)
}
