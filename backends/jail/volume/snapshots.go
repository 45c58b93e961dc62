package volume

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/tlspu/keel/api/document"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/driver"
)

// Snapshots takes, lists, restores and deletes the local snapshots of volumes, for commands such as keel volume
// snapshot.
type Snapshots struct {
	store     *store
	snapshots *snapshotter
}

// List returns the snapshots of a volume, oldest first. It returns driver.ErrNotFound if neither the volume nor any
// snapshot of it exists.
func (s *Snapshots) List(ctx context.Context, volume string) ([]jailapi.Snapshot, error) {
	all, err := s.snapshots.list(ctx)
	if err != nil {
		return nil, err
	}

	own := slices.DeleteFunc(all.of(volume), func(s jailapi.Snapshot) bool {
		return s.Cause == causeTransfer
	})

	if len(own) > 0 {
		return own, nil
	}

	_, err = s.store.existingVolumes(ctx, volume)

	return []jailapi.Snapshot{}, err
}

// find returns the named snapshot if it includes the volume, and driver.ErrNotFound otherwise.
func (s *Snapshots) find(ctx context.Context, volume, name string) (jailapi.Snapshot, error) {
	all, err := s.List(ctx, volume)
	if err != nil {
		return jailapi.Snapshot{}, err
	}

	snapshot, exists := snapshotList(all).find(name)
	if !exists {
		return snapshot, driver.ErrNotFound.Withf("volume %s has no snapshot %s: keel volume snapshots %[1]s lists them",
			volume, document.Quote(name))
	}

	return snapshot, nil
}

// companions returns the sorted names of the volumes to snapshot together: volume itself, and every
// other existing volume of the jails that declare it, except for their libraries.
func (s *Snapshots) companions(ctx context.Context, volume string) ([]string, error) {
	existing, err := s.store.existingVolumes(ctx, volume)
	if err != nil {
		return nil, err
	}

	wanted := []string{volume}
	for _, jail := range s.store.Jails.List() {
		if jail.declaresAny(volume) {
			isLibrary := func(name string) bool { return slices.Contains(jail.Libraries, name) }
			wanted = append(wanted, slices.DeleteFunc(slices.Clone(jail.Volumes), isLibrary)...)
		}
	}

	return slices.DeleteFunc(existing, func(name string) bool { return !slices.Contains(wanted, name) }), nil
}

// Take captures a volume and all other volumes of its jails at one instant. The jails may be paused
// for up to maxPause. It may return ErrNotFound, ErrBusy, ErrNoSpace and ErrPauseExceeded of package driver.
func (s *Snapshots) Take(ctx context.Context, volume string, maxPause time.Duration) (jailapi.Taken, error) {
	var taken jailapi.Taken

	volumes, err := s.companions(ctx, volume)
	if err != nil {
		return taken, err
	}

	err = s.snapshots.with(ctx, reading("a snapshot"), volumes, func(ctx context.Context, _ *volumeClaim) (err error) {
		taken, err = s.snapshots.take(ctx, causeManual, volumes, maxPause)
		return err
	})

	return taken, err
}

// TakeBeforeRelease captures the volumes of an application at one instant, for an unattended update. The jails may be
// paused for as long as for a backup. It returns the snapshot's name, or "" if there are no volumes, and an estimate of
// the bytes that the snapshot occupies.
func (s *Snapshots) TakeBeforeRelease(ctx context.Context, volumes []string) (name string, size int64, err error) {
	if len(volumes) == 0 {
		return "", 0, nil
	}

	err = s.snapshots.with(ctx, beforeRelease(), volumes, func(ctx context.Context, _ *volumeClaim) error {
		before, beforeErr := s.store.Driver.Datasets.Free(ctx)
		taken, err := s.snapshots.take(ctx, causeRelease, volumes, s.store.BackupPause)
		name = taken.Name

		if after, afterErr := s.store.Driver.Datasets.Free(ctx); beforeErr == nil && afterErr == nil {
			size = max(0, before-after)
		}

		return err
	})

	if errors.Is(err, driver.ErrPauseExceeded) {
		err = driver.ErrPauseExceeded.Withf("that needs a longer pause than %s: raise the agent's backup-max-pause, or %s",
			s.store.BackupPause, driver.LibraryRemedy)
	}

	return name, size, suggestLibrary(err)
}

// suggestLibrary adds a remedy to the error of a snapshot that has no room.
func suggestLibrary(err error) error {
	if errors.Is(err, driver.ErrNoSpace) {
		return fmt.Errorf("%w, or %s", err, driver.LibraryRemedy)
	}

	return err
}

// Delete destroys a snapshot of a volume, and returns its description. If the snapshot includes other volumes, it is
// destroyed for them too.
func (s *Snapshots) Delete(ctx context.Context, volume, name string) (jailapi.Snapshot, error) {
	snapshot, err := s.find(ctx, volume, name)
	if err != nil {
		return snapshot, err
	}

	remove := func(ctx context.Context, _ *volumeClaim) error {
		// Do not stop halfway: restoring a partly deleted snapshot would leave the volumes inconsistent with each
		// other.
		return s.snapshots.destroy(context.WithoutCancel(ctx), name, snapshot.Volumes...)
	}

	err = s.snapshots.with(ctx, removingSnapshot(name), snapshot.Volumes, remove)

	return snapshot, err
}

// Restore restores all volumes of a snapshot, or just the given volume if the last argument is true. It stops the jails
// of the volumes, keeps the replaced content as a new snapshot, and starts the jails again. It changes either all
// volumes or none.
func (s *Snapshots) Restore(ctx context.Context, volume, name string, only bool) (jailapi.Restored, error) {
	var restored jailapi.Restored

	snapshot, err := s.find(ctx, volume, name)
	if err != nil {
		return restored, err
	}

	if only {
		snapshot.Volumes = []string{volume}
	}

	restore := func(ctx context.Context, claim *volumeClaim) (err error) {
		restored, err = s.snapshots.restore(ctx, claim, name)
		return err
	}

	err = s.snapshots.with(ctx, replacing("a restore"), snapshot.Volumes, restore)

	return restored, err
}
