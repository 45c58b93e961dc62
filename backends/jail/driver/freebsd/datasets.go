package freebsd

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path"
	"strconv"
	"strings"

	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/storage/volumefs"
)

type datasets struct{ *system }

func (datasets) Path(name string) string { return "/" + name }

func (d datasets) List(ctx context.Context) (map[string]driver.Dataset, error) {
	top := pool(d).top()

	all, err := pool(d).getBelow(ctx, "quota,refquota,origin,"+placement+","+restoreProperty, top)
	if failed(err, noDataset) {
		err = fmt.Errorf("%s is missing: import the pool, or create the dataset with %s", top, createTop(top))
	}

	if err != nil {
		return nil, fmt.Errorf("list datasets: %w", err)
	}

	list := map[string]driver.Dataset{}

	for name, has := range all {
		if !isStaged(name) && !isAdded(name) {
			list[name] = d.describe(name, has)
		}
	}

	// A volume that contains a child dataset is unusable, because a jail would write to the directory that the child's
	// mount hides.
	for name := range all {
		if volume, isListed := list[path.Dir(name)]; isListed && d.isVolume(path.Dir(name)) {
			volume.Unknown = cmp.Or(volume.Unknown, checkNoChild(all, path.Dir(name)).Error())
			list[path.Dir(name)] = volume
		}
	}

	return list, nil
}

func (d datasets) describe(name string, has properties) driver.Dataset {
	image, _, _ := strings.Cut(has["origin"], "@")

	// Keel limits volumes with refquota. If a volume also has a quota, an operator has set that.
	described := driver.Dataset{Origin: image, Quota: cmp.Or(has.bytes("refquota"), has.bytes("quota"))}
	described.Encrypted = has["encryptionroot"] != ""

	if err := pool(d).checkPlace(name, has); err != nil {
		described.Unknown = err.Error()
	} else if has[restoreProperty] != "" {
		described.Unknown = driver.RestoreUnfinished
	}

	return described
}

func (d datasets) Free(ctx context.Context) (int64, error) {
	return d.space(ctx, "available", d.Pool+"/keel")
}

func (d datasets) Used(ctx context.Context) (int64, error) { return d.space(ctx, "used", d.Pool) }

func (d datasets) space(ctx context.Context, property, dataset string) (bytes int64, err error) {
	out, err := d.query(ctx, zfsPath, "get", "-Hp", "-o", "value", property, dataset)
	if err == nil {
		bytes, err = strconv.ParseInt(strings.TrimSpace(out), 10, 64)
	}
	if err != nil {
		return 0, fmt.Errorf("get the free space of pool %s: %w", d.Pool, err)
	}

	return bytes, nil
}

// Clone takes a new snapshot of the image and clones it, so that the jail gets the image's current content. The
// snapshot is named after the jail, and ZFS destroys it together with the clone.
func (d datasets) Clone(ctx context.Context, image, target string, quota int64) error {
	if err := d.clone(ctx, image+snapshotPrefix+path.Base(target), target, quota); err != nil {
		return fmt.Errorf("clone %s to %s: %w", image, target, err)
	}
	return nil
}

func (d datasets) clone(ctx context.Context, snapshot, target string, quota int64) error {
	err := pool(d).change(ctx, "snapshot", snapshot)
	if errors.Is(err, driver.ErrExists) { // an earlier call was interrupted
		err = d.releaseOrigin(ctx, snapshot)
		if err == nil {
			err = pool(d).change(ctx, "snapshot", snapshot)
		}
	}

	if err != nil {
		return err
	}

	err = d.createParent(ctx, target)
	if err == nil {
		err = pool(d).change(ctx, "clone", "-o", quotaOf(quota), snapshot, target)
	}

	return errors.Join(err, d.releaseOrigin(ctx, snapshot))
}

// releaseOrigin tells ZFS to destroy an image's snapshot as soon as it has no clones (zfs destroy
// -d). The snapshot may linger, so it also gets a random suffix, which frees its name for the next
// clone.
func (d datasets) releaseOrigin(ctx context.Context, snapshot string) error {
	if err := pool(d).change(ctx, "destroy", "-d", snapshot); err != nil {
		return err
	}

	return unless(pool(d).change(ctx, "rename", snapshot, snapshot+":"+rand.Text()[:8]), noDataset)
}

// imageChanged reports whether the files of an image have changed since the given root file system was cloned from it.
// It returns false if the root does not exist or is not a clone.
func (d datasets) imageChanged(ctx context.Context, root string) (bool, error) {
	has, err := pool(d).getOne(ctx, "origin", root)

	image, _, isClone := strings.Cut(has["origin"], "@")
	if !isClone {
		return false, unless(err, noDataset)
	}

	// Compare the files instead of reading the ZFS property "written", which lags by seconds and also counts updates of
	// access times.
	before, err := pool(d).openSnapshot(ctx, has["origin"])
	if err != nil {
		return false, err
	}

	return volumefs.ChangedSince(ctx, pool(d).dir(image), before)
}

// serialProperty is the ZFS user property that holds the unique ID of a dataset. It survives zfs rename, and zfs send
// with -p or -R.
const serialProperty = "keel:serial"

// serial mounts a dataset and returns its unique ID, a random string that the first call stores in
// a ZFS property. Callers compare IDs to detect that a dataset was replaced by another of the same
// name.
func (d datasets) serial(ctx context.Context, name string) (string, error) {
	if err := pool(d).mount(ctx, name); err != nil {
		return "", err
	}

	d.numbering.Lock()
	defer d.numbering.Unlock()

	has, err := pool(d).getOne(ctx, serialProperty, name)
	if err != nil || has[serialProperty] != "" {
		return has[serialProperty], err
	}

	serial := rand.Text()

	return serial, pool(d).change(ctx, "set", serialProperty+"="+serial, name)
}

// quotaOf returns the ZFS property setting for a quota in bytes. 0 becomes "none", because ZFS rejects a quota of 0.
func quotaOf(bytes int64) string {
	if bytes == 0 {
		return "quota=none"
	}
	return fmt.Sprintf("quota=%d", bytes)
}

// limitOf returns the ZFS property setting that limits the size of a dataset. A volume gets a refquota, which excludes
// snapshots. With a plain quota, taking a snapshot could make the jail run out of space later, and deleting files would
// not free any.
func (d datasets) limitOf(name string, bytes int64) string {
	if d.isVolume(name) {
		return "ref" + quotaOf(bytes)
	}

	return quotaOf(bytes)
}

func (d datasets) isVolume(name string) bool {
	return path.Dir(name) == pool(d).top()+"/volumes"
}

// createParent creates and mounts the parent of a dataset.
func (d datasets) createParent(ctx context.Context, name string) error {
	parent := path.Dir(name)

	err := pool(d).mountFromTheTop(ctx, parent)
	if errors.Is(err, driver.ErrNotFound) {
		err = pool(d).mountFromTheTop(ctx, pool(d).top())
		if err == nil { // another jail may be creating the same parent
			err = unless(pool(d).change(ctx, "create", "-p", parent), datasetExists)
		}
	}

	if err != nil {
		return err
	}

	// A parent with canmount=off is never mounted, so its directory may not exist yet.
	if err := os.MkdirAll(pool(d).dir(parent), 0o700); err != nil {
		return err
	}

	return d.hideParent(d.Path(name))
}

// hideParent restricts the parent directory of a root or volume to the host's root user. Otherwise root in a jail could
// leave a setuid program there for the host's other users to run.
func (s *system) hideParent(dir string) error {
	return os.Chmod(path.Join(s.Root, path.Dir(dir)), 0o700)
}

func (d datasets) Create(ctx context.Context, name string, quota int64, fill func(string) error) error {
	_, err := d.query(ctx, zfsPath, "get", "-Hp", "-o", "value", "type", name)
	if failed(err, noDataset) {
		err = d.create(ctx, name, quota, fill)
	}
	if err == nil {
		err = d.mountDataset(ctx, d.Path(name)) // an interrupted rename leaves it unmounted
	}
	if err != nil {
		return fmt.Errorf("create dataset %s: %w", name, err)
	}

	return nil
}

func (d datasets) create(ctx context.Context, name string, quota int64, fill func(string) error) error {
	if err := d.createParent(ctx, name); err != nil {
		return err
	}

	create := func(dataset string) error {
		return pool(d).change(ctx, "create", "-o", d.limitOf(name, quota), dataset)
	}
	if fill == nil {
		return create(name)
	}

	return unless(staging(d).build(ctx, name, create, fill), datasetExists)
}

func (d datasets) SetQuota(ctx context.Context, name string, quota int64) error {
	if _, err := d.do(ctx, zfsPath, "set", d.limitOf(name, quota), name); err != nil {
		return fmt.Errorf("set quota of %s: %w", name, classify(err, driver.ErrNotFound, noDataset))
	}

	return nil
}

func (d datasets) Mount(ctx context.Context, name string) error {
	if err := d.mountDataset(ctx, d.Path(name)); err != nil {
		return fmt.Errorf("mount %s: %w", name, err)
	}

	return nil
}

// mountDataset mounts the dataset that has the given mount point, which must be a result of Datasets.Path.
func (s *system) mountDataset(ctx context.Context, path string) error {
	return pool{s}.mount(ctx, strings.TrimPrefix(path, "/"))
}
