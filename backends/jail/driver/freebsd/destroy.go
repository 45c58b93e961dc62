package freebsd

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/tlspu/keel/backends/jail/driver"
)

// isTemporary reports whether a dataset is one of Keel's temporary datasets. Their names begin with an underscore,
// which no document can use.
func isTemporary(name string) bool { return strings.HasPrefix(path.Base(name), "_") }

// canWait reports whether destroying the named dataset may be put off until later. That is true for
// temporary datasets and for the root file systems of jails, because a leftover of these kinds does
// not block the creation of a new one.
func (d datasets) canWait(name string) bool {
	return isTemporary(name) || path.Dir(name) == pool(d).top()+"/jails"
}

// isIrreplaceable reports whether the operator's snapshots of a dataset may hold the only copy of some data. This is
// true for volumes and base images. Snapshots that a recursive backup job has left on a root or a pulled image are safe
// to destroy.
func (d datasets) isIrreplaceable(name string) bool {
	return !isTemporary(name) && (d.isVolume(name) || isWithin(name, pool(d).top()+"/base"))
}

func (d datasets) CanDestroy(ctx context.Context, name string) error {
	err := d.checkChildless(ctx, name)
	if err == nil && !d.canWait(name) {
		err = d.checkSnapshots(ctx, name)
	}

	if errors.Is(err, driver.ErrNotFound) {
		return nil
	}

	return err
}

func (d datasets) checkChildless(ctx context.Context, name string) error {
	all, err := pool(d).get(ctx, "-r", "-t", "filesystem,volume", "type", name)
	if err != nil {
		return err
	}

	return checkNoChild(all, name)
}

func checkNoChild(all map[string]properties, name string) error {
	for _, other := range slices.Sorted(maps.Keys(all)) {
		if strings.HasPrefix(other, name+"/") {
			return fmt.Errorf("%s is %w: it contains the dataset %s; rename or destroy that dataset",
				name, driver.ErrBusy, other)
		}
	}

	return nil
}

// checkSnapshots returns ErrBusy if a snapshot of the dataset is held, has a clone, or is an operator's snapshot that
// Keel must not destroy.
func (d datasets) checkSnapshots(ctx context.Context, name string) error {
	names, err := pool(d).snapshotsOf(ctx, name)
	if err != nil {
		return err
	}

	for _, snapshot := range names {
		isOwn := strings.Contains(snapshot, snapshotPrefix)
		if !isOwn && d.isIrreplaceable(name) {
			return driver.ErrBusy.Withf("snapshot %s is not Keel's, so Keel does not destroy %s: "+
				"destroy all its snapshots with zfs destroy %[2]s@%%, or keep them with zfs rename", snapshot, name)
		}
	}

	all, err := pool(d).getMany(ctx, "userrefs,clones", names)
	if failed(err, noDataset) {
		return driver.ErrBusy.Withf("the snapshots of %s are changing: try again", name)
	}

	for _, snapshot := range slices.Sorted(maps.Keys(all)) {
		switch has := all[snapshot]; {
		case has["userrefs"] != "0":
			return fmt.Errorf("%s is %w: snapshot %s is held; see zfs holds and zfs release", name, driver.ErrBusy, snapshot)
		case has["clones"] != "":
			return fmt.Errorf("%s is %w: %s is a clone of one of its snapshots; promote or destroy the clone",
				name, driver.ErrBusy, has["clones"])
		}
	}

	return err
}

// destroy makes one attempt to destroy a dataset, together with its snapshots if checkSnapshots allows that.
func (d datasets) destroy(ctx context.Context, name string) error {
	err := pool(d).change(ctx, "destroy", name)
	if !failed(err, "has children") {
		return err
	}

	if err := d.checkChildless(ctx, name); err != nil {
		return err
	}

	err = d.checkSnapshots(ctx, name)

	switch {
	case errors.Is(err, driver.ErrBusy) && d.canWait(name):
		return fmt.Errorf("%w: %w", driver.ErrHeld, err)
	case err != nil:
		return err
	default:
		return d.destroyWithSnapshots(ctx, name)
	}
}

// destroyWithSnapshots destroys a dataset and its snapshots. It unmounts the dataset first, because zfs destroy -r
// removes the snapshots before it notices that the dataset is in use.
func (d datasets) destroyWithSnapshots(ctx context.Context, name string) error {
	err := pool(d).change(ctx, "unmount", name)
	if unless(err, "not currently mounted", "legacy mountpoint") != nil {
		return err
	}

	return pool(d).change(ctx, "destroy", "-r", name)
}

// Destroy retries for a while if the dataset is busy, because killed processes keep using it for a moment.
func (d datasets) Destroy(ctx context.Context, name string) error {
	var last error
	var hasJail bool

	err := d.waitFor(ctx, "it is still in use", func() (_ bool, err error) {
		last = d.destroy(ctx, name)
		if !failed(last, isBusy) {
			return true, last
		}

		hasJail, err = d.release(ctx, d.Path(name))

		return false, err
	})

	if errors.Is(err, driver.ErrBusy) && failed(last, isBusy) {
		err = fmt.Errorf("%w: %w", err, last)

		if d.canWait(name) && !hasJail {
			err = fmt.Errorf("%w: %w", driver.ErrHeld, err) // held by a process on the host, or by zfs send
		}
	}

	if err != nil {
		return fmt.Errorf("destroy dataset %s: %w", name, err)
	}

	return nil
}

// release prepares a jail's root file system for destruction by unmounting what a crashed agent may
// have left in it, such as /dev. If an active jail still uses root, it changes nothing and returns
// true. It returns ErrHeld if root belongs to a dying jail, one that was removed but that the
// kernel has not freed yet.
func (d datasets) release(ctx context.Context, root string) (hasJail bool, err error) {
	out, err := d.query(ctx, jlsCommand("-d")...)
	if err != nil {
		return false, err
	}

	active, dying, err := parseJails(out)
	if err != nil {
		return false, err
	}

	for _, c := range active {
		if c.root == root {
			return true, nil
		}
	}

	if slices.Contains(dying, root) {
		return false, fmt.Errorf("%w by a dying jail", driver.ErrHeld)
	}

	return false, d.unmountRuntime(ctx, root)
}
