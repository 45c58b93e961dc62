package jail

import (
	"context"
	"errors"
	"io"
	"slices"
	"time"

	"github.com/tlspu/keel/api/document"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/volumefs"
)

// copyTimeout is the maximum time of a request that copies volumes.
const copyTimeout = 12 * time.Hour

// Snapshots returns those of a volume, the oldest first. ErrNotFound: there is no trace of the volume.
func (m *Manager) Snapshots(ctx context.Context, volume string) ([]jailapi.Snapshot, error) {
	all, err := m.snapshots.list(ctx)
	if err != nil {
		return nil, err
	}

	own := slices.DeleteFunc(all.of(volume), func(s jailapi.Snapshot) bool {
		return s.Cause == causeTransfer
	})

	if len(own) > 0 {
		return own, nil
	}

	_, err = m.existingVolumes(ctx, volume)

	return []jailapi.Snapshot{}, err
}

// findSnapshot returns a snapshot that has a volume, or ErrNotFound.
func (m *Manager) findSnapshot(ctx context.Context, volume, name string) (jailapi.Snapshot, error) {
	all, err := m.Snapshots(ctx, volume)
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

// existingVolumes returns the names of all volumes, or ErrNotFound if required is not among them.
func (m *Manager) existingVolumes(ctx context.Context, required string) ([]string, error) {
	all, err := m.options.Driver.Datasets.List(ctx)
	if err != nil {
		return nil, err
	}

	names := below(all, volumeDataset(m.options.Pool, ""))
	if !slices.Contains(names, required) {
		return nil, noVolume(required)
	}

	return names, nil
}

// companions returns a volume and the other existing volumes of its jails, sorted.
func (m *Manager) companions(ctx context.Context, volume string) ([]string, error) {
	existing, err := m.existingVolumes(ctx, volume)
	if err != nil {
		return nil, err
	}

	wanted := []string{volume}
	for _, record := range m.registry.records() {
		if declared := record.managedVolumes(); slices.Contains(declared, volume) {
			wanted = append(wanted, declared...)
		}
	}

	return slices.DeleteFunc(existing, func(name string) bool { return !slices.Contains(wanted, name) }), nil
}

// withVolumes is withClaim for an operation that must not interfere with an update.
func (m *Manager) withVolumes(
	ctx context.Context, activity string, volumes []string, operation func(context.Context, *volumeClaim) error,
) error {
	return m.withClaim(ctx, activity, volumes, func(ctx context.Context, claim *volumeClaim) error {
		if err := m.registry.checkNoTrial(volumes, ""); err != nil {
			return err
		}

		return operation(ctx, claim)
	})
}

// withUnfenced is withVolumes for an operation that replaces their content. A move has already sent that of a
// fenced copy, and would delete the new one.
func (m *Manager) withUnfenced(
	ctx context.Context, activity string, volumes []string, operation func(context.Context, *volumeClaim) error,
) error {
	return m.withVolumes(ctx, activity, volumes, func(ctx context.Context, claim *volumeClaim) error {
		for _, volume := range volumes {
			if err := m.options.Store.checkUnfenced(volume); err != nil {
				return err
			}
		}

		return operation(ctx, claim)
	})
}

// withClaim claims volumes for an operation, and applies the retention afterwards. The operation is
// cancelled with ctx and with Run, and has ended when this returns.
func (m *Manager) withClaim(
	ctx context.Context, activity string, volumes []string, operation func(context.Context, *volumeClaim) error,
) error {
	return m.tasks.During(ctx, copyTimeout, func(ctx context.Context) error {
		claim, err := m.snapshots.claims.claim(activity, volumes...)
		if err != nil {
			return err
		}

		defer m.snapshots.prune(context.WithoutCancel(ctx))
		defer claim.release()

		return operation(ctx, claim)
	})
}

// TakeSnapshot captures a volume and all other volumes of its jails at one instant. The jails may be paused
// for up to maxPause. It may return ErrNotFound, ErrBusy, ErrNoSpace and ErrPauseExceeded of package driver.
func (m *Manager) TakeSnapshot(ctx context.Context, volume string, maxPause time.Duration) (jailapi.Taken, error) {
	var taken jailapi.Taken

	volumes, err := m.companions(ctx, volume)
	if err != nil {
		return taken, err
	}

	err = m.withVolumes(ctx, "a snapshot", volumes, func(ctx context.Context, _ *volumeClaim) (err error) {
		taken, err = m.snapshots.take(ctx, causeManual, volumes, maxPause)
		return err
	})

	return taken, err
}

// DeleteSnapshot destroys a snapshot of a volume, also for its other volumes, and returns it.
func (m *Manager) DeleteSnapshot(ctx context.Context, volume, name string) (jailapi.Snapshot, error) {
	snapshot, err := m.findSnapshot(ctx, volume, name)
	if err != nil {
		return snapshot, err
	}

	err = m.withClaim(ctx, "the removal of a snapshot", snapshot.Volumes, func(ctx context.Context, _ *volumeClaim) error {
		// An update that is being taken back may need the space of other snapshots.
		if err := m.registry.checkNoTrial(snapshot.Volumes, name); err != nil {
			return err
		}

		// Half a snapshot would restore half a state.
		return m.snapshots.destroy(context.WithoutCancel(ctx), name, snapshot.Volumes...)
	})

	return snapshot, err
}

// RestoreVolume restores all volumes of a snapshot, or only the named one. It stops their jails, keeps the
// content that it replaces as a new snapshot, and starts the jails again. It changes all volumes or none.
func (m *Manager) RestoreVolume(ctx context.Context, volume, name string, only bool) (jailapi.Restored, error) {
	var restored jailapi.Restored

	snapshot, err := m.findSnapshot(ctx, volume, name)
	if err != nil {
		return restored, err
	}

	if only {
		snapshot.Volumes = []string{volume}
	}

	err = m.withUnfenced(ctx, "a restore", snapshot.Volumes, func(ctx context.Context, claim *volumeClaim) (err error) {
		restored, err = m.snapshots.restore(ctx, claim, name)
		return err
	})

	return restored, err
}

// ExportVolume writes a volume as a tar archive: as it is in the named snapshot, or else in a temporary one.
// After an error, the archive is empty or incomplete.
func (m *Manager) ExportVolume(ctx context.Context, volume, name string, maxPause time.Duration, to io.Writer) error {
	var err error
	if name == "" {
		_, err = m.existingVolumes(ctx, volume)
	} else {
		_, err = m.findSnapshot(ctx, volume, name)
	}

	if err != nil {
		return err
	}

	return m.withVolumes(ctx, "an export", []string{volume}, func(ctx context.Context, claim *volumeClaim) error {
		if name == "" {
			temporary, err := m.snapshots.take(ctx, causeTransfer, claim.volumes, maxPause)
			if err != nil {
				return err
			}

			name = temporary.Name
		}

		return m.options.Driver.Snapshots.Read(ctx, name, volumeDataset(m.options.Pool, volume), func(dir string) error {
			return volumefs.Export(ctx, dir, to)
		})
	})
}

// ImportVolume creates a volume from a tar archive. With replace, it restores an existing one from the
// archive, like RestoreVolume; without, that is ErrExists. Nothing changes until the whole archive has been
// extracted. It may also return volumefs.ErrBadArchive and ErrNoSpace.
func (m *Manager) ImportVolume(ctx context.Context, volume string, replace bool, from io.Reader) (jailapi.Restored, error) {
	restored := jailapi.Restored{Volumes: []string{volume}}

	if err := apijail.CheckName(volume); err != nil {
		return restored, jailapi.Invalid.Errorf("the name of volume %s %v", document.Quote(volume), err)
	}

	if m.options.Driver.IsSimulated() {
		return restored, driver.ErrUnsupported.Withf("a simulated volume has no files")
	}

	extract := func(ctx context.Context, dir string, budget int64) error {
		return volumefs.Import(ctx, from, dir, budget)
	}

	err := m.withUnfenced(ctx, "an import", restored.Volumes, func(ctx context.Context, claim *volumeClaim) (err error) {
		restored.Kept, err = m.importVolume(ctx, claim, replace, extract)
		return err
	})

	return restored, err
}

// An extractor fills an empty directory with content that needs at most budget bytes.
type extractor func(ctx context.Context, dir string, budget int64) error

// importVolume creates a claimed volume with foreign content, or restores it from that.
func (m *Manager) importVolume(
	ctx context.Context, claim *volumeClaim, replace bool, fill extractor,
) (kept string, err error) {
	drv := m.options.Driver
	volume := claim.volumes[0]
	dataset := volumeDataset(m.options.Pool, volume)

	all, listErr := drv.Datasets.List(ctx)
	free, freeErr := drv.Datasets.Free(ctx)

	if err := errors.Join(listErr, freeErr); err != nil {
		return "", err
	}

	existing, exists := all[dataset]

	budget := free - driver.ReservedSpace
	if existing.Quota > 0 && drv.QuotaNotEnforced == "" {
		budget = min(budget, existing.Quota)
	}

	extracted := false
	extract := func(dir string) error {
		extracted = true
		return fill(ctx, dir, budget)
	}

	if !exists {
		defer m.host.forget()

		if err := m.options.Store.forgetBackup(volume); err != nil {
			return "", err
		}

		// A jail may have created it since the listing.
		if err := drv.Datasets.Create(ctx, dataset, 0, extract); err != nil || extracted {
			return "", err
		}
	}

	if !replace {
		return "", driver.ErrExists.Withf("volume %s exists: replace its content with --replace, or choose another name",
			volume)
	}

	imported, err := m.snapshots.create(ctx, causeTransfer, claim.volumes, func(name string) error {
		return drv.Snapshots.Add(ctx, name, dataset, extract)
	})
	if err != nil {
		return "", err
	}

	restored, err := m.snapshots.restore(ctx, claim, imported.Name)

	return restored.Kept, err
}

// destroySnapshots removes a claimed volume from all snapshots.
func (m *Manager) destroySnapshots(ctx context.Context, volume string) error {
	all, err := m.snapshots.list(ctx)
	if err != nil {
		return err
	}

	for _, snapshot := range all.of(volume) {
		if err := m.snapshots.destroy(ctx, snapshot.Name, volume); err != nil {
			return err
		}
	}

	return nil
}
