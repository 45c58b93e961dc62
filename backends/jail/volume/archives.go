package volume

import (
	"context"
	"errors"
	"io"
	"time"

	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/storage/filework"
	"github.com/tlspu/keel/backends/jail/volume/metadata"
)

// Archives exports and imports volumes as tar archives.
type Archives struct {
	store     *store
	snapshots *snapshotter
	named     *Snapshots
}

// Export writes a volume as a tar archive. It reads the named snapshot. If the name is empty, it takes a temporary
// snapshot. After an error, the archive is empty or incomplete.
func (a *Archives) Export(ctx context.Context, volume, name string, maxPause time.Duration, to io.Writer) error {
	var err error
	if name == "" {
		_, err = a.store.existingVolumes(ctx, volume)
	} else {
		_, err = a.named.find(ctx, volume, name)
	}

	if err != nil {
		return err
	}

	export := func(ctx context.Context, claim *volumeClaim) error {
		if name == "" {
			// Ignore the error, because damaged metadata must not prevent an export of the data.
			if current, _ := a.store.metadata.Get(volume); current.Unloaded != "" && !a.store.hasContent(ctx, volume) {
				return checkComplete(volume, current)
			}

			temporary, err := a.snapshots.take(ctx, causeTransfer, claim.volumes, maxPause)
			if errors.Is(err, driver.ErrNoSpace) {
				return a.exportInPlace(ctx, claim, maxPause, to)
			}

			if err != nil {
				return err
			}

			name = temporary.Name
		}

		return a.store.Driver.Snapshots.Read(ctx, name, Dataset(a.store.Pool, volume), func(dir string) error {
			return filework.Export(ctx, dir, to)
		})
	}

	return a.snapshots.with(ctx, reading("an export"), []string{volume}, export)
}

func (a *Archives) exportInPlace(ctx context.Context, claim *volumeClaim, maxPause time.Duration, to io.Writer) error {
	return a.snapshots.whileStill(ctx, claim, maxPause, func(ctx context.Context) error {
		export := func(dir string) error { return filework.Export(ctx, dir, to) }

		return a.store.withContent(ctx, Dataset(a.store.Pool, claim.volumes[0]), export)
	})
}

// Import creates a volume from a tar archive. If the volume exists, Import returns driver.ErrExists, unless the replace
// argument is set. In that case, it replaces the content like [Snapshots.Restore]. Nothing changes until the whole
// archive has been extracted. Import may also return volumefs.ErrBadArchive and driver.ErrNoSpace.
func (a *Archives) Import(ctx context.Context, volume string, replace bool, from io.Reader) (jailapi.Restored, error) {
	restored := jailapi.Restored{Volumes: []string{volume}}

	if err := checkName(volume); err != nil {
		return restored, err
	}

	extract := func(ctx context.Context, dir string, budget int64) error {
		return filework.Import(ctx, from, dir, budget)
	}

	restore := func(ctx context.Context, claim *volumeClaim) (err error) {
		restored.Kept, err = a.snapshots.importVolume(ctx, claim, metadata.New(a.store.Now()), replace, extract)

		if isNew := err == nil && restored.Kept == ""; isNew && a.store.isBlank(ctx, volume) {
			_, err = a.store.metadata.Update(ctx, volume, func(l *metadata.Volume) { l.Unseeded = true })
		}

		return err
	}

	err := a.snapshots.with(ctx, replacing("an import"), restored.Volumes, restore)

	return restored, err
}
