package manager

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/record"
	"github.com/tlspu/keel/backends/jail/storage/rootfs"
	"github.com/tlspu/keel/backends/jail/volume"
)

// checkSuccessor returns an error if the root of a jail must not be destroyed to make way for a new version, because
// that version could not start or because data would be lost. The map must contain the host's datasets.
func (o *Options) checkSuccessor(ctx context.Context, old, next record.Record, datasets map[string]driver.Dataset) error {
	if _, hasRoot := datasets[rootDataset(o.Pool, rootOf(old))]; !hasRoot {
		return nil
	}

	unfit, err := o.checkImage(ctx, next)
	if err != nil {
		return err
	}

	if unfit != nil {
		return jailapi.Invalid.Errorf("jail %s stays as it is, because it could not start from %s: %v",
			old.Name(), next.Spec.Spec.Image, unfit)
	}

	return o.checkImageVolumes(ctx, old, next, newVolumes(next, o.existingVolumes(next, datasets)))
}

// existingVolumes returns the names of the jail's Keel-managed volumes that already exist,
// according to the host's datasets.
func (o *Options) existingVolumes(r record.Record, datasets map[string]driver.Dataset) []string {
	return slices.DeleteFunc(r.ManagedVolumes(), func(name string) bool {
		_, exists := datasets[volume.Dataset(o.Pool, name)]
		return !exists
	})
}

// newVolumes returns the volumes that Keel has yet to create for the jail r: those that are neither
// host paths nor named in existing.
func newVolumes(r record.Record, existing []string) []apijail.Volume {
	return slices.DeleteFunc(slices.Clone(r.Spec.Spec.Volumes), func(v apijail.Volume) bool {
		return v.HostPath != "" || slices.Contains(existing, v.Name)
	})
}

func (o *Options) readImage(ctx context.Context, r record.Record, read func(dir string) error) error {
	return o.Driver.ReadImage(ctx, ImageDataset(o.Pool, r.ImageID()), read)
}

// checkImage returns as unfit what a jail needs to start, and its image lacks. That is nil if the image has not been
// pulled yet. The second error says that the image could not be read, which is no verdict on it.
func (o *Options) checkImage(ctx context.Context, r record.Record) (unfit, err error) {
	err = o.readImage(ctx, r, func(image string) error {
		unfit = r.Workload().CheckImage(image)
		return nil
	})

	return unfit, ignore(err, driver.ErrNotFound)
}

// checkImageVolumes fails if replacing a jail would lose data. Data is at risk if the jail has written it to a VOLUME
// of its image where no volume is mounted. The replacement is still allowed if the new version mounts a tmpfs at that
// path, or a new volume that will get the data. The receivers argument lists those new volumes.
func (o *Options) checkImageVolumes(ctx context.Context, old, next record.Record, receivers []apijail.Volume) error {
	// Do not refuse a stateless replica. The control plane would only move the replica, and blame this node. It
	// refuses the update itself; see rootData.
	if next.IsStatelessReplica() {
		return nil
	}

	const remedy = "declare a new volume at that path, and Keel moves the data into it; " +
		"or declare a tmpfs there to discard the data"

	handled := apijail.VolumePaths(receivers)
	for _, tmpfs := range next.Spec.Spec.Tmpfs {
		handled = append(handled, tmpfs.MountPath)
	}

	for _, dir := range imageVolumes(old, next) {
		file, err := o.findWritten(ctx, old, dir, handled)
		if err != nil {
			return err
		}

		if file != "" {
			return driver.ErrBusy.Withf(
				"jail %s stays as it is, because recreating it would delete its data in %s, a VOLUME of the image (such as %q): %s",
				old.Name(), dir, file, remedy)
		}
	}

	return nil
}

// findWritten returns a file below dir that a jail has written to its root, or "". The except argument lists
// directories to skip.
func (o *Options) findWritten(ctx context.Context, r record.Record, dir string, except []string) (string, error) {
	dataset := rootDataset(o.Pool, rootOf(r))
	skip := slices.Concat(r.Spec.Spec.MountPaths(), except)

	if rootfs.CoveredBy(dir, skip) {
		return "", nil
	}

	if err := o.Driver.Datasets.Mount(ctx, dataset); err != nil {
		return "", err
	}

	var file string

	err := o.readImage(ctx, r, func(image string) (err error) {
		file, err = o.Driver.FindChanged(ctx, o.Driver.Datasets.Path(dataset), image, dir, skip)
		return err
	})
	if err != nil {
		return "", fmt.Errorf("look for data in %s of jail %s: %w", dir, r.Name(), err)
	}

	return file, nil
}

// imageVolumes returns the paths that the images of the given jails declare with Dockerfile VOLUME
// instructions, sorted and without duplicates.
func imageVolumes(records ...record.Record) []string {
	var all []string
	for _, r := range records {
		if r.Image != nil {
			all = append(all, r.Image.Volumes...)
		}
	}

	slices.Sort(all)

	return slices.Compact(all)
}

// volumeWarning returns a warning if a stateless replica has VOLUMEs whose data is lost when it moves. Otherwise
// it returns "".
func volumeWarning(r record.Record) string {
	if !r.IsStatelessReplica() {
		return ""
	}

	dirs := r.Workload().InRoot(imageVolumes(r))
	if len(dirs) == 0 {
		return ""
	}

	return fmt.Sprintf("the data in %s, a VOLUME of the image, is lost when the replica moves: "+
		"declare a volume there to keep the data, or a tmpfs if the data is temporary",
		strings.Join(dirs, ", "))
}

// keepImageVolumes adds a step that rescues data before a jail is recreated. If the jail has
// written to a Dockerfile VOLUME path where no volume was mounted, the step copies that data from
// the old root file system to the jail's new volumes.
func (p teardownPlan) keepImageVolumes(field string) {
	t := p.t
	if t.rec.Phase != record.Replacing || t.rec.Next.IsStatelessReplica() {
		return
	}

	if t.rec.Update.Stage == record.Reverting {
		return // data that a failed version has written must not prevent its rollback
	}

	if dirs := t.rec.Workload().InRoot(imageVolumes(t.rec, *t.rec.Next)); len(dirs) > 0 {
		text := fmt.Sprintf("keep the data in %s of %s", strings.Join(dirs, ", "), p.host)
		p.try(field, text, nil, t.moveImageVolumes, nil)
	}
}

// moveImageVolumes copies the data in the image's VOLUMEs to the new volumes of the version that replaces the jail. If
// that fails, the replacement is abandoned, and the jail starts again with its old root.
//
// It repeats checkImageVolumes, because a program such as Redis may have written its first file while it stopped.
func (t *target) moveImageVolumes(ctx context.Context) error {
	next := *t.rec.Next
	receivers := newVolumes(next, next.UsedVolumes) // not from a listing: an interrupted run may have created some

	err := t.checkImageVolumes(ctx, t.rec, next, receivers)
	for _, v := range receivers {
		if err == nil {
			err = t.seedVolume(ctx, v)
		}
	}

	if err == nil || ctx.Err() != nil {
		return err
	}

	phase := record.Restarting
	if t.rec.StoppedByOperator() {
		phase = record.Stopped
	}

	t.successorErr = err

	return errors.Join(err, t.save(ctx, t.rec.In(phase)))
}

// seedVolume creates the volume v for a jail that is being recreated, and fills it with the files
// that the old root file system has at v's mount path. It does nothing unless that path overlaps a
// Dockerfile VOLUME of the image, and the jail has written data there.
func (t *target) seedVolume(ctx context.Context, v apijail.Volume) error {
	overlaps := slices.ContainsFunc(imageVolumes(t.rec, *t.rec.Next), func(dir string) bool {
		return rootfs.Within(dir, v.MountPath) || rootfs.Within(v.MountPath, dir)
	})

	if !overlaps {
		return nil
	}

	file, err := t.findWritten(ctx, t.rec, v.MountPath, nil)
	if file == "" {
		return err
	}

	size, _ := v.Size.Bytes() // records are valid

	return t.Driver.Datasets.Create(ctx, volume.Dataset(t.Pool, v.Name), size, func(dir string) error {
		return t.Driver.CopyDirectory(ctx, t.rootPath(), v.MountPath, dir, t.rec.Workload().Command().User)
	})
}
