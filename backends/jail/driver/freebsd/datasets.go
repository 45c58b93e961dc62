package freebsd

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/tlspu/keel/backends/jail/driver"
)

type datasets struct{ *system }

// Messages of zfs(8).
const (
	noDataset     = "dataset does not exist"
	datasetExists = "dataset already exists"
	isBusy        = "busy" // "dataset is busy", "pool or dataset is busy", "Device busy"
)

func (datasets) Path(name string) string { return "/" + name }

func (d datasets) List(ctx context.Context) (map[string]driver.Dataset, error) {
	top := d.Pool + "/keel"

	// Without -t, the snapshots of volumes could make the result too large.
	out, err := d.query(
		ctx, zfsPath, "get", "-Hp", "-r", "-t", "filesystem", "-o", "name,property,value",
		"type,quota,refquota,origin", top,
	)
	if err != nil {
		if failed(err, noDataset) {
			err = fmt.Errorf("import the pool, or create the dataset with %s: %w", createTop(top), err)
		}
		return nil, fmt.Errorf("list datasets: %w", err)
	}

	list, err := parseDatasets(out)
	if err != nil {
		return nil, err
	}

	snapshots(d).markUnfinished(list)

	return list, nil
}

func (d datasets) Free(ctx context.Context) (int64, error) {
	out, err := d.query(ctx, zfsPath, "get", "-Hp", "-o", "value", "available", d.Pool+"/keel")

	var free int64
	if err == nil {
		free, err = strconv.ParseInt(strings.TrimSpace(out), 10, 64)
	}
	if err != nil {
		return 0, fmt.Errorf("get the free space of pool %s: %w", d.Pool, err)
	}

	return free, nil
}

// parseDatasets parses the properties type, quota, refquota and origin. Fields are separated by one
// tab and may contain spaces. Snapshots and zvols are skipped.
func parseDatasets(out string) (map[string]driver.Dataset, error) {
	list := map[string]driver.Dataset{}
	other := map[string]bool{}
	for line := range strings.Lines(out) {
		f := strings.Split(strings.TrimSuffix(line, "\n"), "\t")
		if len(f) != 3 || f[0] == "" {
			return nil, fmt.Errorf("list datasets: zfs get prints %q, not name, property and value", line)
		}

		name := f[0]
		value := f[2]
		d := list[f[0]]

		switch f[1] {
		case "type":
			other[name] = value != "filesystem"
		case "quota", "refquota":
			if value == "-" || value == "none" {
				break
			}

			quota, err := strconv.ParseInt(value, 10, 64)
			if err != nil || quota < 0 {
				return nil, fmt.Errorf("list datasets: the quota of %s is %q, not a number of bytes", name, value)
			}

			// The refquota comes last. A volume that also has a quota has that from an operator.
			d.Quota = cmp.Or(quota, d.Quota)
		case "origin":
			if value != "-" {
				d.Origin, _, _ = strings.Cut(value, "@")
			}
		}

		list[name] = d
	}

	for name, skip := range other {
		if skip {
			delete(list, name)
		}
	}

	return list, nil
}

// Clone takes a new snapshot of the image, so that a jail gets its current content. The
// snapshot is named after the jail and removed with it.
func (d datasets) Clone(ctx context.Context, image, target string, quota int64) error {
	if err := d.clone(ctx, image+"@keel-"+path.Base(target), target, quota); err != nil {
		return fmt.Errorf("clone %s to %s: %w", image, target, err)
	}
	return nil
}

func (d datasets) clone(ctx context.Context, snapshot, target string, quota int64) error {
	_, err := d.do(ctx, zfsPath, "snapshot", snapshot)
	if failed(err, datasetExists) { // an earlier call was interrupted
		_, err = d.do(ctx, zfsPath, "destroy", "-d", snapshot)
		if err == nil {
			_, err = d.do(ctx, zfsPath, "snapshot", snapshot)
		}
	}

	if err != nil {
		err = classify(err, driver.ErrNotFound, noDataset)
		return classify(err, driver.ErrExists, datasetExists) // with the clone that uses it
	}

	err = d.createParent(ctx, target)
	if err == nil {
		_, err = d.do(ctx, zfsPath, "clone", "-o", quotaOf(quota), snapshot, target)
	}

	// ZFS destroys the snapshot once it has no clone.
	_, destroyErr := d.do(ctx, zfsPath, "destroy", "-d", snapshot)
	if err == nil {
		err = destroyErr
	}

	return classify(err, driver.ErrExists, datasetExists)
}

// quotaOf returns the property for a number of bytes. ZFS refuses 0 for none.
func quotaOf(bytes int64) string {
	if bytes == 0 {
		return "quota=none"
	}
	return fmt.Sprintf("quota=%d", bytes)
}

// limitOf returns the property that limits a dataset. The snapshots of a volume must not count, or taking one
// would make its jail run out of space later, and deleting files would not help.
func (d datasets) limitOf(name string, bytes int64) string {
	if d.isVolume(name) {
		return "ref" + quotaOf(bytes)
	}

	return quotaOf(bytes)
}

func (d datasets) isVolume(name string) bool {
	return path.Dir(name) == snapshots(d).volumes()
}

// createParent creates the parent of a dataset.
func (d datasets) createParent(ctx context.Context, name string) error {
	// Another jail may be creating the same parent.
	if _, err := d.do(ctx, zfsPath, "create", "-p", path.Dir(name)); unless(err, datasetExists) != nil {
		return err
	}
	return d.hideParent(d.Path(name))
}

// hideParent keeps the host's users out of a root or volume, where the jail's root user could
// leave a setuid program for them.
func (m *system) hideParent(dir string) error {
	return os.Chmod(path.Join(m.Root, path.Dir(dir)), 0o700)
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

	if fill == nil {
		_, err := d.do(ctx, zfsPath, "create", "-o", d.limitOf(name, quota), name)
		return err
	}

	staged, err := d.stage(ctx, d.limitOf(name, quota))
	if err != nil {
		return err
	}

	// ZFS commits in order, so the new name never reaches the disk before the content.
	err = fill(path.Join(d.Root, d.Path(staged)))
	if err == nil {
		err = d.whenIdle(ctx, staged, "rename", staged, name)
	}

	if err != nil {
		_, _ = d.do(context.WithoutCancel(ctx), zfsPath, "destroy", "-r", staged) // or else the next agent does
	}

	return unless(err, datasetExists)
}

// whenIdle runs zfs, and repeats that for a while if a dataset is busy.
func (m *system) whenIdle(ctx context.Context, dataset string, args ...string) error {
	return m.waitFor(ctx, dataset+" is still in use", func() (bool, error) {
		_, err := m.do(ctx, append([]string{zfsPath}, args...)...)
		return err == nil, unless(err, isBusy)
	})
}

// stagingArea returns the parent of temporary datasets. The first call removes those of a killed agent.
func (d datasets) stagingArea(ctx context.Context) string {
	area := d.Pool + "/keel/staging"
	d.cleanStaging.Do(func() {
		_, _ = d.do(ctx, zfsPath, "destroy", "-r", area) // usually absent; a backup's hold must not block us
	})

	return area
}

// stagingName returns the name for a temporary dataset, whose parent exists.
func (d datasets) stagingName(ctx context.Context) (string, error) {
	name := d.stagingArea(ctx) + "/" + rand.Text()

	return name, d.createParent(ctx, name)
}

// stage creates a temporary dataset. limit is a result of limitOf or quotaOf.
func (d datasets) stage(ctx context.Context, limit string) (string, error) {
	name, err := d.stagingName(ctx)
	if err == nil {
		_, err = d.do(ctx, zfsPath, "create", "-o", limit, name)
	}

	return name, err
}

func (d datasets) CanDestroy(ctx context.Context, name string) error {
	out, err := d.query(ctx, zfsPath, "get", "-Hp", "-r", "-o", "name,value", "userrefs", name)
	if err != nil {
		return unless(err, noDataset)
	}

	for line := range strings.Lines(out) {
		other, holds, _ := strings.Cut(strings.TrimSpace(line), "\t")
		switch {
		case strings.HasPrefix(other, name+"/"):
			return fmt.Errorf("%s is %w: it contains the dataset %s; rename or destroy that",
				name, driver.ErrBusy, other)
		case other != name && holds != "0":
			return fmt.Errorf("%s is %w: snapshot %s is held; see zfs holds and zfs release",
				name, driver.ErrBusy, other)
		}
	}

	if !strings.Contains(out, "@") {
		return nil
	}

	pool, _, _ := strings.Cut(name, "/")
	out, err = d.query(ctx, zfsPath, "get", "-Hp", "-r", "-t", "filesystem", "-o", "name,value", "origin", pool)
	for line := range strings.Lines(out) {
		if clone, _, ok := strings.Cut(line, "\t"+name+"@"); ok {
			return fmt.Errorf("%s is %w: %s is a clone of one of its snapshots; promote or destroy that",
				name, driver.ErrBusy, clone)
		}
	}

	return err
}

// destroy also removes the snapshots that a recursive backup has left on a root or a pulled
// image. Those of volumes and base images may be the only copy of something, so they stay.
func (d datasets) destroy(ctx context.Context, name string) error {
	_, err := d.do(ctx, zfsPath, "destroy", name)

	// A deleted snapshot stays while it has a clone in the history, whose removal may have been interrupted.
	isVolume := strings.HasPrefix(name, d.Pool+"/keel/volumes/")
	if isVolume && failed(err, "has children") && snapshots(d).pruneHistory(ctx) == nil {
		_, err = d.do(ctx, zfsPath, "destroy", name)
	}

	keepsSnapshots := isVolume || strings.HasPrefix(name, d.Pool+"/keel/base/")
	if !failed(err, "has children") || keepsSnapshots {
		return err
	}

	if err := d.CanDestroy(ctx, name); err != nil {
		return err
	}

	_, err = d.do(ctx, zfsPath, "destroy", "-r", name)
	return err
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

// mountDataset mounts the dataset of a path that is not mounted, as after an interrupted
// clone or destroy.
func (m *system) mountDataset(ctx context.Context, path string) error {
	_, err := m.do(ctx, zfsPath, "mount", strings.TrimPrefix(path, "/"))
	return classify(unless(err, "already mounted"), driver.ErrNotFound, noDataset)
}

// Destroy waits for killed processes, which use the dataset for a moment.
func (d datasets) Destroy(ctx context.Context, name string) error {
	var last error
	err := d.waitFor(ctx, "it is still in use", func() (bool, error) {
		last = d.destroy(ctx, name)
		if failed(last, isBusy) {
			return false, d.release(ctx, d.Path(name))
		}

		return true, classify(last, driver.ErrNotFound, noDataset)
	})
	if errors.Is(err, driver.ErrBusy) && failed(last, isBusy) {
		err = fmt.Errorf("%w: %w", err, last)
	}
	if err != nil {
		return fmt.Errorf("destroy dataset %s: %w", name, err)
	}

	return nil
}

// release unmounts what a jail that was removed just before a crash has left in a root. It
// returns ErrDying if the kernel still holds that jail.
func (d datasets) release(ctx context.Context, root string) error {
	out, err := d.query(ctx, jlsCommand("-d")...)
	if err != nil {
		return err
	}

	active, dying, err := parseJails(out)
	if err != nil {
		return err
	}

	for _, c := range active {
		if c.root == root {
			return nil
		}
	}

	if slices.Contains(dying, root) {
		return driver.ErrDying
	}

	return d.unmountRuntime(ctx, root)
}
