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

// Snapshots are those of ZFS, with snapshotPrefix before their names.
//
// zfs rollback would destroy all later snapshots. So a restore replaces the volume with a promoted
// clone, as bectl(8) does. The replaced dataset stays in the history while it has snapshots:
//
//	POOL/keel/restoring/KEEP/VOLUME    the clone, in a restore that is committed
//	POOL/keel/history/VOLUME.KEEP      what that restore has replaced, or what Add has filled
type snapshots struct{ *system }

const (
	snapshotPrefix = "@keel-"
	outOfSpace     = "out of space"
)

func (s snapshots) volumes() string { return s.Pool + "/keel/volumes" }

func (s snapshots) history() string { return s.Pool + "/keel/history" }

func (s snapshots) restoringArea() string { return s.Pool + "/keel/restoring" }

// volumeOf returns the volume whose snapshots a dataset has, or "".
func (s snapshots) volumeOf(dataset string) string {
	parent := path.Dir(dataset)
	switch {
	case parent == s.volumes():
		return dataset

	case parent == s.history(), path.Dir(parent) == s.restoringArea():
		name, _, _ := strings.Cut(path.Base(dataset), ".")
		return s.volumes() + "/" + name
	}

	return ""
}

// An inventory has Keel's datasets and their snapshots.
type inventory struct {
	// snapshots has the number of snapshots of each dataset, including foreign and deleted ones.
	snapshots map[string]int

	// own has the full name of each of Keel's snapshots, by name and then by volume.
	own map[string]map[string]string
}

func (s snapshots) inventory(ctx context.Context) (inventory, error) {
	all := inventory{snapshots: map[string]int{}, own: map[string]map[string]string{}}

	out, err := s.query(ctx, zfsPath, "get", "-Hp", "-r", "-o", "name,value", "defer_destroy", s.Pool+"/keel")
	if err != nil {
		return all, err
	}

	for line := range strings.Lines(out) {
		full, deleted, _ := strings.Cut(strings.TrimSuffix(line, "\n"), "\t")

		dataset, _, isSnapshot := strings.Cut(full, "@")
		if !isSnapshot {
			all.snapshots[dataset] += 0
			continue
		}

		all.snapshots[dataset]++

		_, name, isOwn := strings.Cut(full, snapshotPrefix)
		volume := s.volumeOf(dataset)
		if !isOwn || volume == "" || deleted == "on" {
			continue
		}

		if all.own[name] == nil {
			all.own[name] = map[string]string{}
		}

		all.own[name][volume] = full
	}

	return all, nil
}

// find returns the full name of a volume's snapshot.
func (i inventory) find(name, volume string) (string, error) {
	full := i.own[name][volume]
	if full == "" {
		return "", fmt.Errorf("snapshot %s of %s: %w", name, volume, driver.ErrNotFound)
	}

	return full, nil
}

// checkNew returns an error unless a new snapshot can have a name and all data of the volumes.
func (i inventory) checkNew(name string, volumes []string) error {
	if i.own[name] != nil {
		return fmt.Errorf("snapshot %s: %w", name, driver.ErrExists)
	}

	for _, volume := range volumes {
		if _, exists := i.snapshots[volume]; !exists {
			return fmt.Errorf("%s: %w", volume, driver.ErrNotFound)
		}

		for other := range i.snapshots {
			if strings.HasPrefix(other, volume+"/") {
				return fmt.Errorf("%s is %w: it contains the dataset %s; rename or destroy that",
					volume, driver.ErrBusy, other)
			}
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

// Take needs no pause: one zfs snapshot command is atomic.
func (s snapshots) Take(ctx context.Context, name string, volumes []string, _ driver.TakeOptions) error {
	all, err := s.inventory(ctx)
	if err != nil {
		return err
	}

	if err := all.checkNew(name, volumes); err != nil {
		return err
	}

	return s.snapshot(ctx, name, volumes)
}

func (s snapshots) snapshot(ctx context.Context, name string, datasets []string) error {
	argv := []string{zfsPath, "snapshot"}
	for _, dataset := range datasets {
		argv = append(argv, dataset+snapshotPrefix+name)
	}

	_, err := s.do(ctx, argv...)

	return classify(err, driver.ErrNoSpace, outOfSpace)
}

// createUnmounted creates a dataset whose children are not mounted, unless it exists.
func (s snapshots) createUnmounted(ctx context.Context, name string) error {
	_, err := s.do(ctx, zfsPath, "create", "-o", "mountpoint=none", name)

	return classify(unless(err, datasetExists), driver.ErrNoSpace, outOfSpace)
}

// discard destroys a temporary dataset, which may be gone. After a failure, the next agent does.
func (s snapshots) discard(ctx context.Context, staged string) {
	_ = s.whenIdle(context.WithoutCancel(ctx), staged, "destroy", "-r", staged)
}

func (s snapshots) Add(ctx context.Context, name, volume string, fill func(string) error) error {
	all, err := s.inventory(ctx)
	if err != nil {
		return err
	}

	if err := all.checkNew(name, nil); err != nil {
		return err
	}

	if err := s.createUnmounted(ctx, s.history()); err != nil {
		return err
	}

	staged, err := datasets(s).stage(ctx, quotaOf(0))
	if err != nil {
		return err
	}
	defer s.discard(ctx, staged)

	if err := fill(path.Join(s.Root, datasets(s).Path(staged))); err != nil {
		return err
	}

	if err := s.unmount(ctx, staged); err != nil {
		return err
	}

	if err := s.snapshot(ctx, name, []string{staged}); err != nil {
		return err
	}

	return s.whenIdle(ctx, staged, "rename", staged, s.history()+"/"+path.Base(volume)+"."+name)
}

func (s snapshots) unmount(ctx context.Context, dataset string) error {
	return unless(s.whenIdle(ctx, dataset, "unmount", dataset), "not currently mounted")
}

// Read uses a clone, because the datasets of the history are not mounted.
func (s snapshots) Read(ctx context.Context, name, volume string, read func(string) error) error {
	all, err := s.inventory(ctx)
	if err != nil {
		return err
	}

	full, err := all.find(name, volume)
	if err != nil {
		return err
	}

	staged, err := datasets(s).stagingName(ctx)
	if err != nil {
		return err
	}
	defer s.discard(ctx, staged)

	if _, err := s.do(ctx, zfsPath, "clone", "-o", "readonly=on", full, staged); err != nil {
		return classify(err, driver.ErrNoSpace, outOfSpace)
	}

	return read(path.Join(s.Root, datasets(s).Path(staged)))
}

func (s snapshots) Destroy(ctx context.Context, name, volume string) error {
	all, err := s.inventory(ctx)
	if err != nil {
		return err
	}

	full, err := all.find(name, volume)
	if err != nil {
		return err
	}

	// A dataset of the history may be a clone of it. ZFS then destroys it with that.
	if _, err := s.do(ctx, zfsPath, "destroy", "-d", full); err != nil {
		return err
	}

	return s.pruneHistory(ctx)
}

// pruneHistory destroys the datasets of the history that have no snapshots. Each may be the last clone of
// the deleted snapshot of another.
func (s snapshots) pruneHistory(ctx context.Context) error {
	for pruned := true; pruned; {
		all, err := s.inventory(ctx)
		if err != nil {
			return err
		}

		pruned = false

		for dataset, count := range all.snapshots {
			if path.Dir(dataset) != s.history() || count > 0 {
				continue
			}

			if err := s.whenIdle(ctx, dataset, "destroy", dataset); unless(err, noDataset) != nil {
				return err
			}

			pruned = true
		}
	}

	return nil
}

func (s snapshots) Restore(ctx context.Context, r driver.Restoration) error {
	staged, err := datasets(s).stagingName(ctx)
	if err != nil {
		return err
	}
	defer s.discard(ctx, staged)

	if err := s.prepareRestore(ctx, r, staged); err != nil {
		return err
	}

	if r.Unmount != nil {
		if err := r.Unmount(ctx); err != nil {
			return err
		}
	}

	ctx = context.WithoutCancel(ctx)

	if err := s.keepReplaced(ctx, r); err != nil {
		for _, volume := range r.Volumes {
			_ = s.mountDataset(ctx, datasets(s).Path(volume)) // or else the start of its jail does
		}

		return err
	}

	s.restoring.Lock()
	defer s.restoring.Unlock()

	if err := s.whenIdle(ctx, staged, "rename", staged, s.restoringArea()+"/"+r.Keep); err != nil {
		return err
	}

	return s.finishRestore(ctx, r.Keep, r.Volumes)
}

// prepareRestore clones the snapshot of each volume below a new dataset.
func (s snapshots) prepareRestore(ctx context.Context, r driver.Restoration, staged string) error {
	all, err := s.inventory(ctx)
	if err != nil {
		return err
	}

	if err := all.checkNew(r.Keep, r.Volumes); err != nil {
		return err
	}

	for _, parent := range []string{s.history(), s.restoringArea(), staged} {
		if err := s.createUnmounted(ctx, parent); err != nil {
			return err
		}
	}

	for _, volume := range r.Volumes {
		full, err := all.find(r.Snapshot, volume)
		if err != nil {
			return err
		}

		options, err := s.localProperties(ctx, volume)
		if err != nil {
			return err
		}

		argv := slices.Concat([]string{zfsPath, "clone"}, options, []string{full, staged + "/" + path.Base(volume)})
		if _, err := s.do(ctx, argv...); err != nil {
			return classify(err, driver.ErrNoSpace, outOfSpace)
		}
	}

	return nil
}

// localProperties returns the options that give a clone what an operator has set on a volume, such as its
// recordsize. A quota could make the promotion fail, so that follows later.
func (s snapshots) localProperties(ctx context.Context, volume string) ([]string, error) {
	out, err := s.query(ctx, zfsPath, "get", "-Hp", "-s", "local,received", "-o", "property,value", "all", volume)

	var options []string
	for line := range strings.Lines(out) {
		property, value, _ := strings.Cut(strings.TrimSuffix(line, "\n"), "\t")

		isUnset := value == "0" && (strings.HasSuffix(property, "quota") || strings.HasSuffix(property, "reservation"))
		isLeftOut := slices.Contains([]string{"quota", "refquota", "mountpoint"}, property)

		if !isLeftOut && !isUnset {
			options = append(options, "-o", property+"="+value)
		}
	}

	return options, err
}

// keepReplaced unmounts the volumes, which fails if they are in use, and takes their last snapshot.
func (s snapshots) keepReplaced(ctx context.Context, r driver.Restoration) error {
	for _, volume := range r.Volumes {
		if err := s.unmount(ctx, volume); err != nil {
			return err
		}
	}

	return s.snapshot(ctx, r.Keep, r.Volumes)
}

// finishRestore performs what is left of a committed restore, for the volumes that still have a clone in it.
func (s snapshots) finishRestore(ctx context.Context, keep string, volumes []string) error {
	parent := s.restoringArea() + "/" + keep

	for _, volume := range volumes {
		clone := parent + "/" + path.Base(volume)
		replaced := s.history() + "/" + path.Base(volume) + "." + keep

		if err := s.promote(ctx, clone); err != nil {
			return err
		}

		if err := s.whenIdle(ctx, volume, "rename", volume, replaced); unless(err, noDataset) != nil {
			return err
		}

		s.copyQuota(ctx, replaced, clone)

		if err := s.whenIdle(ctx, clone, "rename", clone, volume); err != nil {
			return err
		}

		_ = s.mountDataset(ctx, datasets(s).Path(volume)) // or else the start of its jail does
	}

	return s.whenIdle(ctx, parent, "destroy", "-r", parent)
}

// promote makes a clone independent of all other datasets, so that those can be destroyed.
func (s snapshots) promote(ctx context.Context, clone string) error {
	for {
		origin, err := s.query(ctx, zfsPath, "get", "-Hp", "-o", "value", "origin", clone)
		if err != nil || !strings.Contains(origin, "@") {
			return err
		}

		if err := s.whenIdle(ctx, clone, "promote", clone); err != nil {
			return err
		}
	}
}

// copyQuota ignores errors, because the agent compares the quota with the declared one anyway.
func (s snapshots) copyQuota(ctx context.Context, from, to string) {
	for _, property := range []string{"refquota", "quota"} {
		out, err := s.query(ctx, zfsPath, "get", "-Hp", "-o", "value", property, from)

		if quota := strings.TrimSpace(out); err == nil && quota != "0" {
			_, _ = s.do(ctx, zfsPath, "set", property+"="+quota, to)
		}
	}
}

// unfinished returns the volumes that still have a clone in each committed restore, by Restoration.Keep.
func (s snapshots) unfinished(all map[string]driver.Dataset) map[string][]string {
	restores := map[string][]string{}

	for _, dataset := range slices.Sorted(maps.Keys(all)) {
		parent := path.Dir(dataset)
		switch {
		case parent == s.restoringArea():
			restores[path.Base(dataset)] = nil
		case path.Dir(parent) == s.restoringArea():
			restores[path.Base(parent)] = append(restores[path.Base(parent)], s.volumeOf(dataset))
		}
	}

	return restores
}

// markUnfinished changes a listing, so that no jail starts on a volume that is about to be replaced.
func (s snapshots) markUnfinished(all map[string]driver.Dataset) {
	for _, volumes := range s.unfinished(all) {
		for _, volume := range volumes {
			all[volume] = driver.Dataset{Unknown: driver.RestoreUnfinished}
		}
	}
}

func (s snapshots) Recover(ctx context.Context) error {
	s.restoring.Lock()
	defer s.restoring.Unlock()

	all, err := datasets(s).List(ctx)
	for keep, volumes := range s.unfinished(all) {
		err = errors.Join(err, s.finishRestore(ctx, keep, volumes))
	}

	if err != nil {
		return fmt.Errorf("complete an interrupted restore: %w", err)
	}

	// A clone that a killed agent has left would keep its snapshot, and thereby its volume.
	datasets(s).stagingArea(ctx)

	return s.pruneHistory(ctx)
}
