package freebsd

import (
	"context"
	"fmt"
	"maps"
	"os"
	"slices"

	"github.com/tlspu/keel/core/host"
)

func (p pool) stateDataset() string { return p.top() + "/state" }

// MountState mounts the dataset POOL/keel/state, creating it on first use, and returns its directory. It also makes
// link a symlink to that directory. The agent keeps its records on the pool, so that they still match the data when the
// host starts another boot environment.
//
// An error says what the operator has to do, and the call can then be repeated. MountState uses only the options Run,
// Root and Pool.
func MountState(ctx context.Context, o Options, link string) (string, error) {
	p := pool{newSystem(o)}
	dir := p.dir(p.stateDataset())

	wasUsed, err := checkStateLink(link, dir)
	if err != nil {
		return "", err
	}

	all, err := datasets(p).List(ctx)
	if err != nil {
		return "", err
	}

	if _, exists := all[p.stateDataset()]; !exists {
		if wasUsed {
			return "", fmt.Errorf("dataset %s held the agent's records, but is now missing: "+
				"rename it back or restore it; or remove %s to start without the records", p.stateDataset(), link)
		}

		if err := p.createState(ctx); err != nil {
			return "", err
		}
	}

	if err := p.mount(ctx, p.stateDataset()); err != nil {
		return "", err
	}

	// Mount the other datasets too. If the encryption key was loaded after the boot, none of them is mounted yet.
	for _, dataset := range slices.Sorted(maps.Keys(all)) {
		_ = p.mountFromTheTop(ctx, dataset) // the error is reported for any jail that needs the dataset
	}

	if err := os.Chmod(dir, 0o700); err != nil || wasUsed {
		return dir, err
	}

	return dir, replaceWithLink(link, dir)
}

// checkState returns an error if another mount hides the dataset POOL/keel/state, which holds the records of the
// running commands. This happens when a copy of the dataset is received with zfs receive, together with its mountpoint.
func (p pool) checkState() error {
	state := p.stateDataset()
	if !isWithin(p.Dir, p.dir(state)) {
		return nil
	}

	return p.checkPlace(state, properties{"mountpoint": "/" + state, "mounted": "yes"})
}

// stateHeadroom is the number of bytes by which the records and logs can still grow when the pool is full.
const stateHeadroom = 64 << 20

// ReserveForState keeps the ZFS reservation of the state dataset (see [MountState]) larger than the dataset's content.
// It must be called repeatedly, because the logs grow. Without the reservation, the agent could not record that it is
// stopping the jail that has filled the pool. A ballast file would not work, because the operator's snapshots would
// keep its blocks after it is deleted.
func ReserveForState(ctx context.Context, o Options) error {
	p := pool{newSystem(o)}

	has, err := p.getOne(ctx, "used,reservation", p.stateDataset())
	if err != nil {
		return err
	}

	if has.bytes("reservation")-has.bytes("used") >= stateHeadroom/2 {
		return nil
	}

	return p.change(ctx, "set", fmt.Sprint("reservation=", has.bytes("used")+stateHeadroom), p.stateDataset())
}

func (p pool) createState(ctx context.Context) error {
	if err := p.mountFromTheTop(ctx, p.top()); err != nil {
		return err
	}

	return p.change(ctx, "create", p.stateDataset())
}

// checkStateLink reports whether the given path is a symlink. It returns an error if the symlink does not point to the
// given directory.
func checkStateLink(link, dir string) (exists bool, err error) {
	target, err := os.Readlink(link)
	if err == nil && target != dir {
		return false, fmt.Errorf("%s is a symlink to %s instead of %s: correct the agent's --pool, or remove the symlink",
			link, target, dir)
	}

	return err == nil, nil
}

// replaceWithLink makes link a symlink to dir. An empty directory at link is replaced. If that
// directory is not empty, the error tells the operator to move its files to dir.
func replaceWithLink(link, dir string) error {
	if err := os.Remove(link); err != nil && !host.IsMissing(err) {
		return fmt.Errorf("%w: the agent's records must be stored on the ZFS pool: run mv %s/* %s", err, link, dir)
	}

	return os.Symlink(dir, link)
}
