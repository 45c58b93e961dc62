package freebsd

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/storage"
	"github.com/tlspu/keel/core/command"
)

// Parts of the error messages of zfs(8).
const (
	noDataset     = "dataset does not exist"
	datasetExists = "dataset already exists"
	outOfSpace    = "out of space"
	isBusy        = "busy" // "dataset is busy", "pool or dataset is busy", "Device busy"
)

// A pool runs the zfs commands that read, change and mount datasets. It lists the snapshots of only one dataset at a
// time, because the operator may keep thousands.
type pool struct{ *system }

// properties holds the ZFS properties of one dataset or snapshot. A property that is unset or does not apply is "".
type properties map[string]string

// bytes returns a property as a number of bytes, or 0 if the property is not set.
func (p properties) bytes(name string) int64 {
	size, _ := strconv.ParseInt(p[name], 10, 64)

	return size
}

// top returns the name of the parent of all of Keel's datasets, such as zroot/keel.
func (p pool) top() string { return p.Pool + "/keel" }

// dir returns the directory in which this process finds the files of a mounted dataset.
func (p pool) dir(dataset string) string { return path.Join(p.Root, dataset) }

// get runs zfs-get(8) with args, and returns the properties by dataset name. It returns ErrNotFound if a dataset does
// not exist.
func (p pool) get(ctx context.Context, args ...string) (map[string]properties, error) {
	out, err := p.query(ctx, append([]string{zfsPath, "get", "-Hp", "-o", "name,property,value"}, args...)...)
	if err != nil {
		return nil, classify(err, driver.ErrNotFound, noDataset)
	}

	return parseProperties(out)
}

// getOne returns properties of one dataset. The property names are separated by commas.
func (p pool) getOne(ctx context.Context, names, dataset string) (properties, error) {
	all, err := p.get(ctx, names, dataset)

	return all[dataset], err
}

// getBelow returns properties of a dataset and of all file systems below it, without snapshots.
func (p pool) getBelow(ctx context.Context, names, dataset string) (map[string]properties, error) {
	return p.get(ctx, "-r", "-t", "filesystem", names, dataset)
}

// getMany returns properties of several datasets. It runs several commands if the list is too long for one.
func (p pool) getMany(ctx context.Context, names string, datasets []string) (map[string]properties, error) {
	const perCommand = 500

	all := map[string]properties{}

	for some := range slices.Chunk(datasets, perCommand) {
		found, err := p.get(ctx, append([]string{names}, some...)...)
		if err != nil {
			return nil, err
		}

		maps.Copy(all, found)
	}

	return all, nil
}

// parseProperties parses the output of zfs get -H. The fields are separated by single tabs, and may contain spaces.
func parseProperties(out string) (map[string]properties, error) {
	all := map[string]properties{}

	for line := range strings.Lines(out) {
		f := strings.SplitN(strings.TrimSuffix(line, "\n"), "\t", 3)
		if len(f) != 3 || f[0] == "" {
			return nil, fmt.Errorf("zfs get prints %q, not name, property and value", line)
		}

		if all[f[0]] == nil {
			all[f[0]] = properties{}
		}

		if f[2] != "-" {
			all[f[0]][f[1]] = f[2]
		}
	}

	return all, nil
}

// snapshotsOf returns the full names of one dataset's snapshots. It streams the output of zfs, because the list may
// exceed the size limit of query.
func (p pool) snapshotsOf(ctx context.Context, dataset string) (names []string, err error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	var out, stderr strings.Builder

	// When the list is sorted by name, zfs does not have to open each snapshot.
	argv := []string{zfsPath, "list", "-H", "-o", "name", "-s", "name", "-t", "snapshot", "-d", "1", dataset}
	list := command.Cmd{Argv: argv, Query: true, Timeout: timeout}

	status, err := p.Run.Attach(ctx, list, command.Streams{Out: &out, Err: &stderr})
	if status != 0 {
		err = &command.ExitError{Cmd: list, Code: status, Stderr: stderr.String()}
	}

	if err != nil {
		return nil, classify(err, driver.ErrNotFound, noDataset)
	}

	return strings.FieldsFunc(out.String(), func(r rune) bool { return r == '\n' }), nil
}

// change runs a zfs command that changes something. It maps the matching errors of zfs to ErrNotFound, ErrExists and
// ErrNoSpace.
func (p pool) change(ctx context.Context, args ...string) error {
	_, err := p.do(ctx, append([]string{zfsPath}, args...)...)
	err = classify(err, driver.ErrNotFound, noDataset)
	err = classify(err, driver.ErrExists, datasetExists)

	return classify(err, driver.ErrNoSpace, outOfSpace)
}

// rename renames a dataset. It retries for a while if the dataset is busy.
func (p pool) rename(ctx context.Context, from, to string) error {
	return p.waitFor(ctx, from+" is still in use", func() (bool, error) {
		err := p.change(ctx, "rename", from, to)
		return err == nil, unless(err, isBusy)
	})
}

// isInPlace reports whether the path of a dataset really leads to that dataset. The ZFS property mounted is not enough,
// because it is still "yes" when a later mount covers the dataset.
func (p pool) isInPlace(dataset string) bool { return p.mountedAt(p.dir(dataset)) == dataset }

// placement lists the ZFS properties that show whether and where a dataset can be mounted.
const placement = "mountpoint,mounted,canmount,keystatus,encryptionroot"

// checkPlace returns ErrBusy if a dataset is locked, has the wrong mountpoint, or is covered by another mount. A
// dataset that is merely unmounted passes.
func (p pool) checkPlace(dataset string, has properties) error {
	switch {
	case has["keystatus"] == "unavailable":
		return driver.ErrBusy.Withf("dataset %s is locked: run zfs load-key %s", dataset, has["encryptionroot"])

	case has["mountpoint"] != "/"+dataset:
		return driver.ErrBusy.Withf("dataset %s has the mountpoint %s: %s",
			dataset, has["mountpoint"], mountpointRemedy(dataset, has["mountpoint"]))

	case has["mounted"] == "yes" && !p.isInPlace(dataset):
		return driver.ErrBusy.Withf("/%s leads to %s instead of its dataset: unmount what covers it, "+
			"or unmount the dataset from any other location", dataset, cmp.Or(p.mountedAt(p.dir(dataset)), "nothing"))

	default:
		return nil
	}
}

// mount mounts a dataset if necessary, and checks that its path leads to it. It returns ErrNotFound if the dataset does
// not exist.
func (p pool) mount(ctx context.Context, dataset string) error {
	if err := p.mountFromTheTop(ctx, dataset); err != nil {
		return err
	}

	if !p.isInPlace(dataset) {
		return driver.ErrBusy.Withf("dataset %s is not mounted at /%[1]s: see zfs get canmount %[1]s", dataset)
	}

	return nil
}

// mountFromTheTop mounts a dataset and its parents, the outermost first. If a parent were left unmounted, a later zfs
// mount -a would mount it on top of its children. Parents that only serve as containers, such as those with
// canmount=off, are skipped.
func (p pool) mountFromTheTop(ctx context.Context, dataset string) error {
	if p.isInPlace(dataset) {
		return nil
	}

	p.mounting.Lock()
	defer p.mounting.Unlock()

	var chain []string
	for name := dataset; name != "."; name = path.Dir(name) {
		chain = append(chain, name)
	}

	all, err := p.getMany(ctx, placement, chain)
	if err != nil {
		return err
	}

	if err := p.checkPlace(dataset, all[dataset]); err != nil {
		return err
	}

	for _, name := range slices.Backward(chain) {
		has := all[name]
		isWanted := has["canmount"] == "on" || (has["canmount"] == "noauto" && isWithin(name, p.top()))
		isOnThePath := isWithin("/"+dataset, has["mountpoint"])

		if has["mounted"] == "yes" || !isWanted || !isOnThePath {
			continue
		}

		if err := p.mountUnlessItCovers(ctx, name, has["mountpoint"]); err != nil {
			return err
		}
	}

	return nil
}

func (p pool) mountUnlessItCovers(ctx context.Context, dataset, mountpoint string) error {
	list, err := mounts(p).List(ctx)
	if err != nil {
		return err
	}

	// The operator's zfs mount -a may have mounted the dataset in the meantime.
	if slices.Contains(list, storage.Mount{Source: dataset, Target: mountpoint}) {
		return nil
	}

	for _, one := range list {
		if isWithin(one.Target, mountpoint) {
			return driver.ErrBusy.Withf("dataset %s is not mounted, and would cover %s: run umount %s",
				dataset, one.Source, one.Target)
		}
	}

	return unless(p.change(ctx, "mount", dataset), "already mounted")
}

// openSnapshot returns the read-only directory of a snapshot, under .zfs/snapshot. Unlike a clone, this directory needs
// no space, and backup jobs do not see it as a new dataset.
func (p pool) openSnapshot(ctx context.Context, snapshot string) (string, error) {
	dataset, name, _ := strings.Cut(snapshot, "@")
	if err := p.mount(ctx, dataset); err != nil {
		return "", err
	}

	dir := p.snapshotDir(p.dir(dataset), name)
	if p.mountedAt(dir) != snapshot {
		return "", driver.ErrBusy.Withf("%s does not lead to its snapshot: unmount the snapshot from any other "+
			"location, and check zfs get snapdir %s", dir, dataset)
	}

	return dir, nil
}

// isWithin reports whether a path or a dataset name is equal to the given parent or below it.
func isWithin(name, parent string) bool { return name == parent || strings.HasPrefix(name, parent+"/") }
