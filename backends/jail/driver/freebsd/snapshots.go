package freebsd

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
	"sync"

	"github.com/tlspu/keel/backends/jail/driver"
)

// snapshots implements driver.Snapshots with ZFS snapshots. The exception is the Add method, whose
// content does not come from the volume. That content is stored in a separate dataset,
// _added.VOLUME.NAME, next to the volume.
type snapshots struct{ *system }

const (
	// snapshotPrefix distinguishes Keel's snapshots from the operator's, even from one named @keel-before-upgrade.
	snapshotPrefix = "@keel:"
	addedPrefix    = "_added."

	// copySnapshot names the snapshot from which createCopy clones a volume, in order to share its encryption key.
	copySnapshot = snapshotPrefix + "copy"
)

// snapshotOf returns the full ZFS name of a volume's snapshot, such as
// zroot/keel/volumes/db@keel:NAME:db.
//
// The final ":db" says which volume the snapshot was taken of. If an operator copies db to db2 with
// zfs send, the snapshots are copied too, and the suffix keeps Keel from treating them as snapshots
// of db2.
func snapshotOf(volume, name string) string {
	return volume + snapshotPrefix + name + ":" + path.Base(volume)
}

// parseSnapshot is the inverse of snapshotOf.
func parseSnapshot(full string) (volume, name string, ok bool) {
	volume, rest, _ := strings.Cut(full, snapshotPrefix)
	name, ok = strings.CutSuffix(rest, ":"+path.Base(volume))

	return volume, name, ok
}

func addedDataset(volume, name string) string {
	return path.Dir(volume) + "/" + addedPrefix + path.Base(volume) + "." + name
}

func isAdded(dataset string) bool { return strings.HasPrefix(path.Base(dataset), addedPrefix) }

// A snapshotIndex caches the names of Keel's snapshots. ZFS can only list them together with all of the operator's
// snapshots, which is slow.
type snapshotIndex struct {
	sync.Mutex

	names map[string][]string // by the guid of a volume; a volume without an entry is listed again
}

// An inventory lists Keel's datasets and snapshots.
type inventory struct {
	datasets map[string]properties

	// own maps the name of a snapshot, and then a volume, to the ZFS snapshot or added dataset with the content.
	own map[string]map[string]string
}

func (s snapshots) inventory(ctx context.Context) (inventory, error) {
	s.index.Lock()
	defer s.index.Unlock()

	all, err := s.readInventory(ctx)
	if errors.Is(err, driver.ErrNotFound) { // the index is stale, because someone has destroyed or renamed something
		s.index.names = nil
		all, err = s.readInventory(ctx)
	}

	if errors.Is(err, driver.ErrNotFound) {
		err = driver.ErrBusy.Withf("cannot list the snapshots: %v", err)
	}

	return all, err
}

func (s snapshots) readInventory(ctx context.Context) (all inventory, err error) {
	all.own = map[string]map[string]string{}

	all.datasets, err = pool(s).getBelow(ctx, "guid,"+restoreProperty, pool(s).top())
	if err != nil {
		return all, err
	}

	candidates, err := s.updateIndex(ctx, all.datasets)
	if err != nil {
		return all, err
	}

	existing, err := pool(s).getMany(ctx, "defer_destroy", candidates)

	for snapshot, has := range existing {
		if volume, name, _ := parseSnapshot(snapshot); has["defer_destroy"] != "on" {
			all.add(name, volume, snapshot)
		}
	}

	for dataset := range all.datasets {
		if rest, found := strings.CutPrefix(path.Base(dataset), addedPrefix); found {
			volume, name, _ := strings.Cut(rest, ".")
			all.add(name, path.Dir(dataset)+"/"+volume, dataset)
		}
	}

	return all, err
}

// updateIndex adds the volumes that are missing from the cache of snapshot names, and returns the full names of all of
// Keel's snapshots. The caller must hold the lock of s.index.
func (s snapshots) updateIndex(ctx context.Context, all map[string]properties) (candidates []string, err error) {
	updated := map[string][]string{}

	for volume, has := range all {
		if !datasets(s).isVolume(volume) || isTemporary(volume) {
			continue
		}

		names, isKnown := s.index.names[has["guid"]]
		if !isKnown {
			names, err = pool(s).snapshotsOf(ctx, volume)
			if err != nil {
				return nil, err
			}
		}

		updated[has["guid"]] = nil

		for _, name := range names {
			if _, _, isOwn := parseSnapshot(name); isOwn {
				updated[has["guid"]] = append(updated[has["guid"]], name)
				candidates = append(candidates, name)
			}
		}
	}

	s.index.names = updated

	return candidates, nil
}

// change runs a zfs command that changes the snapshots of the given volumes, and clears the cached snapshot names of
// those volumes.
func (s snapshots) change(ctx context.Context, all inventory, volumes []string, args ...string) error {
	s.index.Lock()
	defer s.index.Unlock()

	for _, volume := range volumes {
		delete(s.index.names, all.datasets[volume]["guid"])
	}

	return pool(s).change(context.WithoutCancel(ctx), args...)
}

func (i inventory) add(name, volume, source string) {
	if i.own[name] == nil {
		i.own[name] = map[string]string{}
	}

	i.own[name][volume] = source
}

// find returns where a volume's content in the named snapshot is stored: in a ZFS snapshot, or in a dataset that Add
// created. It returns ErrNotFound if there is neither.
func (i inventory) find(name, volume string) (string, error) {
	source := i.own[name][volume]
	if source == "" {
		return "", fmt.Errorf("snapshot %s of %s: %w", name, volume, driver.ErrNotFound)
	}

	return source, nil
}

// checkNew checks that a new snapshot can be created. The name must be unused, and each volume must exist and have no
// child dataset, whose data the snapshot would miss.
func (i inventory) checkNew(name string, volumes []string) error {
	if i.own[name] != nil {
		return fmt.Errorf("snapshot %s: %w", name, driver.ErrExists)
	}

	for _, volume := range volumes {
		if _, exists := i.datasets[volume]; !exists {
			return fmt.Errorf("%s: %w", volume, driver.ErrNotFound)
		}

		if err := checkNoChild(i.datasets, volume); err != nil {
			return err
		}
	}

	return nil
}

// checkSettled returns ErrBusy if a volume has an unfinished restore, because its files are then a mixture of two
// states.
func (i inventory) checkSettled(volumes []string) error {
	for _, volume := range volumes {
		if i.datasets[volume][restoreProperty] != "" {
			return driver.ErrBusy.Withf("%s: %s", volume, driver.RestoreUnfinished)
		}
	}

	return nil
}

func (s snapshots) List(ctx context.Context) (map[string][]string, error) {
	all, err := s.inventory(ctx)
	if err != nil {
		return nil, fmt.Errorf("list snapshots: %w", err)
	}

	list := map[string][]string{}
	for name, volumes := range all.own {
		list[name] = slices.Sorted(maps.Keys(volumes))
	}

	return list, nil
}

// Take does not pause any jail, because a single zfs snapshot command captures all the volumes atomically.
func (s snapshots) Take(ctx context.Context, name string, volumes []string, _ driver.TakeOptions) error {
	all, err := s.inventory(ctx)
	if err != nil {
		return err
	}

	if err := errors.Join(all.checkNew(name, volumes), all.checkSettled(volumes)); err != nil {
		return err
	}

	return s.snapshot(ctx, all, name, volumes)
}

func (s snapshots) snapshot(ctx context.Context, all inventory, name string, volumes []string) error {
	args := []string{"snapshot"}
	for _, volume := range volumes {
		args = append(args, snapshotOf(volume, name))
	}

	return s.change(ctx, all, volumes, args...)
}

func (s snapshots) Add(ctx context.Context, name, volume string, fill func(string) error) error {
	all, err := s.inventory(ctx)
	if err != nil {
		return err
	}

	if err := all.checkNew(name, []string{volume}); err != nil {
		return err
	}

	return staging(s).createCopy(ctx, addedDataset(volume, name), volume, fill)
}

func (s snapshots) Read(ctx context.Context, name, volume string, read func(string) error) error {
	all, err := s.inventory(ctx)
	if err != nil {
		return err
	}

	dir, err := s.open(ctx, all, name, volume)
	if err != nil {
		return err
	}

	return read(dir)
}

// open returns the directory with a volume's content in a snapshot.
func (s snapshots) open(ctx context.Context, all inventory, name, volume string) (string, error) {
	source, err := all.find(name, volume)

	switch {
	case err != nil:
		return "", err
	case isAdded(source):
		return pool(s).dir(source), pool(s).mount(ctx, source)
	default:
		return pool(s).openSnapshot(ctx, source)
	}
}

func (s snapshots) Destroy(ctx context.Context, name, volume string) error {
	all, err := s.inventory(ctx)
	if err != nil {
		return err
	}

	source, err := all.find(name, volume)
	if err != nil {
		return err
	}

	mark, err := parseRestoreMark(all.datasets[volume])
	if err != nil {
		return err
	}

	if name == mark.Snapshot || name == mark.Keep {
		return driver.ErrBusy.Withf("an unfinished restore of %s needs snapshot %s", volume, name)
	}

	// If the operator has a hold on the snapshot, -d makes ZFS destroy it when the last hold is released.
	if !isAdded(source) {
		return s.change(ctx, all, []string{volume}, "destroy", "-d", source)
	}

	err = datasets(s).Destroy(ctx, source)
	if errors.Is(err, driver.ErrHeld) {
		return pool(s).rename(ctx, source, stagedNameFor(source))
	}

	return err
}
