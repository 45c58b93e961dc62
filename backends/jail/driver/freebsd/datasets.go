package freebsd

import (
	"context"
	"errors"
	"fmt"
	"path"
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
	out, err := d.query(ctx, zfsPath, "get", "-Hp", "-r", "-t", "filesystem", "-o", "name,property,value", "type,quota,origin", top)
	if err != nil {
		if failed(err, noDataset) {
			err = fmt.Errorf("import the pool, or create the dataset with %s: %w", createTop(top), err)
		}
		return nil, fmt.Errorf("list datasets: %w", err)
	}
	return parseDatasets(out)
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

// parseDatasets parses the properties type, quota and origin. Fields are separated by one
// tab and may contain spaces. Snapshots and zvols are skipped.
func parseDatasets(out string) (map[string]driver.Dataset, error) {
	list, other := map[string]driver.Dataset{}, map[string]bool{}
	for line := range strings.Lines(out) {
		f := strings.Split(strings.TrimSuffix(line, "\n"), "\t")
		if len(f) != 3 || f[0] == "" {
			return nil, fmt.Errorf("list datasets: zfs get prints %q, not name, property and value", line)
		}
		name, value, d := f[0], f[2], list[f[0]]
		switch f[1] {
		case "type":
			other[name] = value != "filesystem"
		case "quota":
			if value == "-" || value == "none" {
				break
			}
			quota, err := strconv.ParseInt(value, 10, 64)
			if err != nil || quota < 0 {
				return nil, fmt.Errorf("list datasets: the quota of %s is %q, not a number of bytes", name, value)
			}
			d.Quota = quota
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
func (d datasets) Clone(ctx context.Context, image, target string) error {
	if err := d.clone(ctx, image+"@keel-"+path.Base(target), target); err != nil {
		return fmt.Errorf("clone %s to %s: %w", image, target, err)
	}
	return nil
}

func (d datasets) clone(ctx context.Context, snapshot, target string) error {
	_, err := d.do(ctx, zfsPath, "snapshot", snapshot)
	if failed(err, datasetExists) { // an earlier call was interrupted
		if _, err = d.do(ctx, zfsPath, "destroy", "-d", snapshot); err == nil {
			_, err = d.do(ctx, zfsPath, "snapshot", snapshot)
		}
	}
	if err != nil {
		return classify(classify(err, driver.ErrNotFound, noDataset), driver.ErrExists, datasetExists) // with the clone that uses it
	}
	_, err = d.do(ctx, zfsPath, "create", "-p", path.Dir(target))
	if err == nil {
		_, err = d.do(ctx, zfsPath, "clone", snapshot, target)
	}
	if _, late := d.do(ctx, zfsPath, "destroy", "-d", snapshot); err == nil { // once it has no clone
		err = late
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

func (d datasets) Create(ctx context.Context, name string, quota int64) error {
	if _, err := d.do(ctx, zfsPath, "create", "-p", "-o", quotaOf(quota), name); err != nil {
		return fmt.Errorf("create dataset %s: %w", name, err)
	}
	return nil
}

func (d datasets) SetQuota(ctx context.Context, name string, quota int64) error {
	if _, err := d.do(ctx, zfsPath, "set", quotaOf(quota), name); err != nil {
		return fmt.Errorf("set quota of %s: %w", name, classify(err, driver.ErrNotFound, noDataset))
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
		_, last = d.do(ctx, zfsPath, "destroy", name)
		if failed(last, isBusy) {
			return false, d.leftDev(ctx, d.Path(name))
		}
		return true, classify(last, driver.ErrNotFound, noDataset)
	})
	if errors.Is(err, driver.ErrBusy) {
		err = fmt.Errorf("%w: %w", err, last)
	}
	if err != nil {
		return fmt.Errorf("destroy dataset %s: %w", name, err)
	}
	return nil
}

// leftDev unmounts the /dev of a jail that was removed just before a crash.
func (d datasets) leftDev(ctx context.Context, root string) error {
	there, err := d.listJails(ctx)
	if err != nil {
		return err
	}
	for _, c := range there {
		if c.root == root {
			return nil
		}
	}
	return d.unmountDev(ctx, root)
}
