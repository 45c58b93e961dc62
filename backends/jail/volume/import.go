package volume

import (
	"context"
	"errors"

	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/storage"
	"github.com/tlspu/keel/backends/jail/volume/metadata"
)

// An extractor fills an empty directory, using at most budget bytes of disk space.
type extractor func(ctx context.Context, dir string, budget int64) error

// importVolume fills a volume, which the caller has locked, by calling the extractor, which unpacks an archive or a
// backup, for example. A missing volume is created with the given metadata. An existing volume keeps its identity, and
// is only overwritten if the replace argument is set. In that case, importVolume returns the name of a snapshot with
// the previous content.
func (s *snapshotter) importVolume(
	ctx context.Context, claim *volumeClaim, fresh metadata.Volume, replace bool, fill extractor,
) (kept string, err error) {
	drv := s.store.Driver
	volume := claim.volumes[0]
	dataset := Dataset(s.store.Pool, volume)

	all, listErr := drv.Datasets.List(ctx)
	free, freeErr := drv.Datasets.Free(ctx)

	if err := errors.Join(listErr, freeErr); err != nil {
		return "", err
	}

	existing, exists := all[dataset]

	budget := free - storage.MinFreeSpace
	if existing.Quota > 0 && drv.QuotaNotEnforced == "" {
		budget = min(budget, existing.Quota)
	}

	extract := func(dir string) error { return fill(ctx, dir, budget) }

	if !exists {
		defer s.store.Jails.DatasetsChanged()

		// created is false if a jail has created the volume since the listing.
		created, err := s.store.create(ctx, volume, 0, func(dir string) (metadata.Volume, error) { return fresh, extract(dir) })
		if err != nil || created {
			return "", err
		}
	}

	if !replace {
		return "", driver.ErrExists.Withf("volume %s exists: replace its content with --replace, or choose another name",
			volume)
	}

	imported, err := s.create(ctx, causeTransfer, claim.volumes, func(name string) error {
		return drv.Snapshots.Add(ctx, name, dataset, extract)
	})
	if err != nil {
		return "", err
	}

	restored, err := s.restore(ctx, claim, imported.Name)

	return restored.Kept, err
}

// fillBlank gives content to an empty volume, which the caller has locked, and no jail has mounted. The volume stays
// empty until the content is complete.
func (s *snapshotter) fillBlank(ctx context.Context, claim *volumeClaim, fill func(dir string) error) error {
	volume := claim.volumes[0]

	filled, err := s.create(ctx, causeTransfer, claim.volumes, func(name string) error {
		return s.store.Driver.Snapshots.Add(ctx, name, Dataset(s.store.Pool, volume), fill)
	})
	if err != nil {
		return err
	}

	kept, err := s.replaceContent(ctx, causeRestore, filled.Name, claim.volumes, nil)
	if err == nil {
		s.destroyIfEmpty(ctx, kept, volume)
	}

	return err
}
