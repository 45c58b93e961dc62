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

// create makes a claimed volume with its label, unless there is one. It reports whether it did.
func (o *Options) create(
	ctx context.Context, volume string, quota int64, fill func(dir string) (metadata.Label, error),
) (created bool, err error) {
	var arriving metadata.Label

	err = o.Driver.Datasets.Create(ctx, Dataset(o.Pool, volume), quota, func(dir string) (err error) {
		arriving, err = fill(dir)
		if err != nil {
			return err
		}

		created = true

		return o.labels.Announce(ctx, volume, arriving)
	})
	if err != nil || !created {
		return false, err
	}

	o.fillReserve(ctx)

	return true, o.labels.Put(context.WithoutCancel(ctx), volume, arriving)
}

// adopt is create for a directory of the host.
func (o *Options) adopt(ctx context.Context, volume, dir string, arriving metadata.Label) error {
	if exists, err := o.hasVolume(ctx, volume); exists || err != nil {
		return err
	}

	if err := o.labels.Announce(ctx, volume, arriving); err != nil {
		return err
	}

	if err := o.Driver.Directories.Adopt(ctx, Dataset(o.Pool, volume), dir); err != nil {
		return err
	}

	return o.labels.Put(ctx, volume, arriving)
}

// relabel gives an existing, claimed volume another identity, and frees it from a move that has failed.
func (o *Options) relabel(ctx context.Context, volume string, next metadata.Label) error {
	if err := o.labels.Announce(ctx, volume, next); err != nil {
		return err
	}

	if err := o.labels.Put(ctx, volume, next); err != nil {
		return err
	}

	_, _ = o.identify(ctx, volume) // for its place; the next start reports a failure

	return o.store().removeFence(volume)
}

// identify returns the label of an existing volume, unless the content is not where it was. A volume that an
// operator has put there gets its first one.
func (o *Options) identify(ctx context.Context, volume string) (metadata.Label, error) {
	before, err := o.labels.Get(volume)
	if err != nil {
		return before, err
	}

	place, err := o.locate(ctx, volume, before.Place)
	if err != nil {
		return before, err
	}

	after, err := o.labels.Update(ctx, volume, func(l *metadata.Label) {
		if l.ID == "" {
			*l = metadata.New(o.Now())
		}

		l.Place = place
	})
	if host.IsNoSpace(err) && before.ID != "" {
		return before, nil
	}

	return after, err
}

// locate finds a disk missing that has the content of a volume, but not its label.
func (o *Options) locate(ctx context.Context, volume string, was volumefs.Place) (place volumefs.Place, err error) {
	if o.Driver.Serial != nil {
		return o.locateDataset(ctx, volume, was)
	}

	if o.Driver.Beside == nil {
		return place, nil
	}

	dataset := Dataset(o.Pool, volume)

	var isBlank bool

	err = o.withContent(ctx, dataset, func(dir string) (err error) {
		place, isBlank, err = volumefs.PlaceOf(dir)
		return err
	})

	// A directory of the host may still have to be created.
	if was == (volumefs.Place{}) {
		return place, nil
	}

	_, ownErr := os.Lstat(o.Driver.Datasets.Path(dataset))
	isBesideLabel := ownErr == nil
	copiedWithLabel := isBesideLabel && place.Parent != was.Parent

	switch {
	case err != nil:
	case place.Depth > was.Depth && (was.Depth == 0 || !isBesideLabel):
		err = errors.New("its file system is no longer mounted")
	case isBlank && place.Inode != was.Inode && !copiedWithLabel:
		err = errors.New("an empty directory has taken its place")
	default:
		return place, nil
	}

	return place, metadata.ErrDamaged.Withf("the data of volume %s is missing: %v: mount its disk, go back with "+
		"keel volume restore, or give the data up with keel volume choose %[1]s", volume, err)
}

// locateDataset is locate for a volume that is a file system of its own.
func (o *Options) locateDataset(ctx context.Context, volume string, was volumefs.Place) (volumefs.Place, error) {
	dataset := Dataset(o.Pool, volume)

	serial, err := o.Driver.Serial(ctx, dataset)
	if err != nil {
		return was, err
	}

	if was.Serial != "" && was.Serial != serial {
		return was, metadata.ErrDamaged.Withf("another dataset has taken the place of %s: bring the earlier one back with "+
			"zfs rename, or use this one with keel volume choose %s", dataset, volume)
	}

	return volumefs.Place{Serial: serial}, nil
}

// hasContent is false if that is unknown.
func (o *Options) hasContent(ctx context.Context, volume string) (has bool) {
	_ = o.withContent(ctx, Dataset(o.Pool, volume), func(dir string) error {
		has = hasFiles(dir)
		return nil
	})

	return has
}

// checkComplete fails for a copy that has yet to be put to use.
func checkComplete(volume string, l metadata.Label) error {
	switch {
	case l.Pending:
		return driver.ErrBusy.Withf("this copy of volume %s is from a move or a recovery that the control plane has not "+
			"completed: wait, or see keel volume copies %[1]s", volume)
	case l.Unloaded != "":
		return driver.ErrBusy.Withf("volume %s gets backup %s when its jail starts: apply that first", volume, l.Unloaded)
	default:
		return nil
	}
}

// describe returns what a heartbeat says about an existing volume.
func (o *Options) describe(volume string) jailapi.VolumeCopy {
	l, err := o.labels.Get(volume)

	described := l.Describe(volume)
	described.Fenced = o.store().checkUnfenced(volume) != nil

	if err != nil {
		described.Problem = report.OneLine(err)
	}

	return described
}

// Choose makes the copy on this host the one that counts, whatever speaks against it. It gets an epoch above all
// that are known, and at least lowest.
func (b *Backups) Choose(ctx context.Context, volume string, lowest uint64) (chosen jailapi.VolumeIdentity, err error) {
	err = b.snapshots.with(ctx, choosing(), []string{volume}, func(ctx context.Context, _ *volumeClaim) error {
		if _, err := b.options.existingVolumes(ctx, volume); err != nil {
			return err
		}

		current, err := b.options.labels.Get(volume)
		if err != nil && !errors.Is(err, metadata.ErrDamaged) {
			return err
		}

		// The backups so far may have more than this data, so they must not be counted with its own.
		if err != nil {
			current.History = backup.History{}
		}

		if _, err := b.options.locate(ctx, volume, current.Place); errors.Is(err, metadata.ErrDamaged) {
			current.History = backup.History{}
		} else if err != nil {
			return err
		}

		if current.ID == "" {
			current = metadata.New(b.options.Now())
		}

		next := current.Successor(lowest, b.options.Now())
		next.Unasked = false

		if b.options.hasContent(ctx, volume) {
			next.Unloaded = ""
		}

		chosen = next.VolumeIdentity

		b.scheduler.attempts.forget(volume)

		return b.options.relabel(ctx, volume, next)
	})

	return chosen, err
}
