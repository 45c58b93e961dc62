package volume

import (
	"context"
	"errors"
	"os"

	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/storage/volumefs"
	"github.com/tlspu/keel/backends/jail/volume/backup"
	"github.com/tlspu/keel/backends/jail/volume/metadata"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/report"
)

// create creates the dataset and the metadata of a volume, unless the volume exists. The caller must have locked it
// with Guard.acquire. The fill function writes the content, and returns the metadata. The boolean result says whether
// the volume was created.
func (s *store) create(
	ctx context.Context, volume string, quota int64, fill func(dir string) (metadata.Volume, error),
) (created bool, err error) {
	owner, err := s.ownerForNew(ctx, volume)
	if err != nil {
		return false, err
	}

	var arriving metadata.Volume

	err = s.Driver.Datasets.Create(ctx, Dataset(s.Pool, volume), quota, func(dir string) (err error) {
		arriving, err = fill(dir)
		if err != nil {
			return err
		}

		arriving.Owner = owner
		created = true

		return s.metadata.Announce(ctx, volume, arriving)
	})
	if err != nil || !created {
		return false, err
	}

	s.fillBallast(ctx)

	return true, s.metadata.Put(context.WithoutCancel(ctx), volume, arriving)
}

// adopt is like create, but turns an existing directory of the host into the volume.
func (s *store) adopt(ctx context.Context, volume, dir string, arriving metadata.Volume) (err error) {
	if exists, err := s.hasVolume(ctx, volume); exists || err != nil {
		return err
	}

	arriving.Owner, err = s.ownerForNew(ctx, volume)
	if err != nil {
		return err
	}

	if err := s.metadata.Announce(ctx, volume, arriving); err != nil {
		return err
	}

	if err := s.Driver.Directories.Adopt(ctx, Dataset(s.Pool, volume), dir); err != nil {
		return err
	}

	return s.metadata.Put(ctx, volume, arriving)
}

// setMetadata replaces the metadata of an existing volume, including its ID, with next. It also
// removes any lock file that a failed move between nodes has left. The caller must have locked the
// volume with Guard.acquire.
func (s *store) setMetadata(ctx context.Context, volume string, next metadata.Volume) (err error) {
	next.Owner, err = s.ownerForNew(ctx, volume)
	if err != nil {
		return err
	}

	if err := s.metadata.Announce(ctx, volume, next); err != nil {
		return err
	}

	if err := s.metadata.Put(ctx, volume, next); err != nil {
		return err
	}

	_, _ = s.identify(ctx, volume) // records the Place; the next start reports any failure

	return s.records().removeFence(volume)
}

// identify returns the metadata of an existing volume, after checking that its data is still there,
// and not, for example, on an unmounted disk. It saves the data's location for the next check. A
// volume that an operator has created by hand gets new metadata.
func (s *store) identify(ctx context.Context, volume string) (metadata.Volume, error) {
	before, err := s.metadata.Get(volume)
	if err != nil {
		return before, err
	}

	place, err := s.locate(ctx, volume, before.Place)
	if err != nil {
		return before, err
	}

	owner, err := s.ownerOf(ctx, volume)
	if err != nil {
		return before, err
	}

	after, err := s.metadata.Update(ctx, volume, func(l *metadata.Volume) {
		if l.ID == "" {
			*l = metadata.New(s.Now())
			l.Owner = owner
		}

		l.Place = place
	})
	if host.IsNoSpace(err) && before.ID != "" {
		return before, nil
	}

	return after, err
}

// locate returns a fingerprint of the directory or dataset that holds a volume's data. It returns
// metadata.ErrDamaged if a comparison with the earlier fingerprint, was, suggests that the data is
// missing, for example because its disk is not mounted.
func (s *store) locate(ctx context.Context, volume string, was volumefs.Place) (place volumefs.Place, err error) {
	if s.Driver.Serial != nil {
		return s.locateDataset(ctx, volume, was)
	}

	if s.Driver.Beside == nil {
		return place, nil
	}

	dataset := Dataset(s.Pool, volume)

	var isBlank bool

	err = s.withContent(ctx, dataset, func(dir string) (err error) {
		place, isBlank, err = volumefs.PlaceOf(dir)
		return err
	})

	// With no recorded Place, there is nothing to compare. Ignore an error too, because a host directory may not have
	// been created yet.
	if was == (volumefs.Place{}) {
		return place, nil
	}

	_, ownErr := os.Lstat(s.Driver.Datasets.Path(dataset))
	isBesideMetadata := ownErr == nil
	copiedWithMetadata := isBesideMetadata && place.Parent != was.Parent

	switch {
	case err != nil:
	case place.Depth > was.Depth && (was.Depth == 0 || !isBesideMetadata):
		err = errors.New("the volume's file system is no longer mounted")
	case isBlank && place.Inode != was.Inode && !copiedWithMetadata:
		err = errors.New("an empty directory has taken its place")
	default:
		return place, nil
	}

	return place, metadata.ErrDamaged.Withf("the data of volume %s is missing: %v: mount its disk, "+
		"restore it with keel volume restore, or discard the data with keel volume promote %[1]s", volume, err)
}

// locateDataset identifies the dataset of a volume that is a file system of its own. It returns metadata.ErrDamaged if
// that is not the dataset which was recorded earlier, for example after a zfs rename.
func (s *store) locateDataset(ctx context.Context, volume string, was volumefs.Place) (volumefs.Place, error) {
	dataset := Dataset(s.Pool, volume)

	serial, err := s.Driver.Serial(ctx, dataset)
	if err != nil {
		return was, err
	}

	if was.Serial != "" && was.Serial != serial {
		return was, metadata.ErrDamaged.Withf("another dataset has taken the place of %s: bring the earlier dataset "+
			"back with zfs rename, or accept the new dataset with keel volume promote %s", dataset, volume)
	}

	return volumefs.Place{Serial: serial}, nil
}

// hasContent reports whether a volume contains any files. It returns false if the volume cannot be read.
func (s *store) hasContent(ctx context.Context, volume string) (has bool) {
	_ = s.withContent(ctx, Dataset(s.Pool, volume), func(dir string) error {
		has = hasFiles(dir)
		return nil
	})

	return has
}

// isBlank reports whether a volume is known to contain no files.
func (s *store) isBlank(ctx context.Context, volume string) (isBlank bool) {
	err := s.withContent(ctx, Dataset(s.Pool, volume), func(dir string) (err error) {
		_, isBlank, err = volumefs.PlaceOf(dir)
		return err
	})

	return err == nil && isBlank
}

// checkComplete returns driver.ErrBusy if the metadata l shows that a volume is not ready for use.
// Either the control plane has not finished moving or recovering the volume, or a backup has yet to
// be restored into it.
func checkComplete(volume string, l metadata.Volume) error {
	switch {
	case l.Pending:
		return driver.ErrBusy.Withf("this copy of volume %s is from a move or a recovery that the control plane has not "+
			"completed: wait, or see keel volume copies %[1]s", volume)
	case l.Unloaded != "":
		return driver.ErrBusy.Withf("volume %s will be restored from backup %s when its jail starts: "+
			"apply the jail first", volume, l.Unloaded)
	default:
		return nil
	}
}

// describe returns the status of an existing volume, as this node reports it to the control plane.
func (s *store) describe(volume string) jailapi.VolumeCopy {
	l, err := s.metadata.Get(volume)

	described := l.Describe(volume)
	described.Fenced = s.records().checkUnfenced(volume) != nil

	if err != nil {
		described.Problem = report.OneLine(err)
	}

	return described
}

// Promote makes this host's copy of a volume the one that jails must use, even if another copy conflicts with it.
// Copies are ranked by a number, the epoch. This copy gets an epoch that is higher than all known epochs, and no lower
// than the given minimum. Promote returns the new identity.
func (b *Backups) Promote(ctx context.Context, volume string, lowest uint64) (chosen jailapi.VolumeIdentity, err error) {
	err = b.snapshots.with(ctx, choosing(), []string{volume}, func(ctx context.Context, _ *volumeClaim) error {
		if _, err := b.store.existingVolumes(ctx, volume); err != nil {
			return err
		}

		current, err := b.store.metadata.Get(volume)
		if err != nil && !errors.Is(err, metadata.ErrDamaged) {
			return err
		}

		// If the metadata or the content is damaged, the existing backups may contain more than this copy does. Reset
		// the history, so that this copy's retention does not remove them.
		if err != nil {
			current.History = backup.History{}
		}

		if _, err := b.store.locate(ctx, volume, current.Place); errors.Is(err, metadata.ErrDamaged) {
			current.History = backup.History{}
		} else if err != nil {
			return err
		}

		if current.ID == "" {
			current = metadata.New(b.store.Now())
		}

		next := current.Successor(max(lowest, current.OtherWriter.Epoch+1), b.store.Now())
		next.Unasked = false
		next.Origin = ""

		if b.store.hasContent(ctx, volume) {
			next.Unloaded = ""
		}

		chosen = next.VolumeIdentity

		b.scheduler.attempts.forget(volume)

		return b.store.setMetadata(ctx, volume, next)
	})

	return chosen, err
}
