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

// MountState returns the directory for an agent's records, and makes link a symlink to it. It is the dataset
// POOL/keel/state, so another boot environment finds the records that match the data. After an error, which says
// what the operator has to do, it can be repeated. It needs Options.Run, Root and Pool.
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
			return "", fmt.Errorf("dataset %s had the agent's records, and is missing: "+
				"rename or restore it; or remove %s to start without them", p.stateDataset(), link)
		}

		if err := p.createState(ctx); err != nil {
			return "", err
		}
	}

	if err := p.mount(ctx, p.stateDataset()); err != nil {
		return "", err
	}

	// Nothing is mounted if the key was loaded after the boot.
	for _, dataset := range slices.Sorted(maps.Keys(all)) {
		_ = p.mountFromTheTop(ctx, dataset) // a jail that needs it reports the error
	}

	if err := os.Chmod(dir, 0o700); err != nil || wasUsed {
		return dir, err
	}

	return dir, replaceWithLink(link, dir)
}

// checkState fails if something covers the records of the running commands, as a replica does that was received with
// its mountpoint.
func (p pool) checkState() error {
	state := p.stateDataset()
	if !isWithin(p.Dir, p.dir(state)) {
		return nil
	}

	return p.checkPlace(state, properties{"mountpoint": "/" + state, "mounted": "yes"})
}

// stateHeadroom is the number of bytes that the records and logs may grow by on a full pool.
const stateHeadroom = 64 << 20

// ReserveForState keeps the reservation of the dataset of MountState ahead of what that uses, and has to be repeated as
// the logs grow. Without it, an agent could not record that it stops the jail which has filled the pool. A file would not
// do as ballast, because the operator's snapshots keep its blocks.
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

// checkStateLink reports whether the link exists. It fails if that leads somewhere else.
func checkStateLink(link, dir string) (exists bool, err error) {
	target, err := os.Readlink(link)
	if err == nil && target != dir {
		return false, fmt.Errorf("%s leads to %s, and not to %s: correct the setting pool, or remove that link",
			link, target, dir)
	}

	return err == nil, nil
}

// replaceWithLink removes only an empty directory.
func replaceWithLink(link, dir string) error {
	if err := os.Remove(link); err != nil && !host.IsMissing(err) {
		return fmt.Errorf("%w: the agent's records belong on the pool: run mv %s/* %s", err, link, dir)
	}

	return os.Symlink(dir, link)
}
