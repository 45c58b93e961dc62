package freebsd

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"path"
	"slices"
	"sync"

	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/storage/confined"
	"github.com/tlspu/keel/backends/jail/storage/filework"
)

// A restorer copies the differences from a snapshot back into its volumes. zfs rollback would destroy all later
// snapshots, and a clone is another dataset, which the operator's replication could not continue.
//
// It marks each volume, commits by taking the snapshot of what it replaces, and removes a mark after the copy. ZFS
// commits a property after all earlier writes, so no power cut leaves half a restore without a mark.
type restorer struct{ *system }

// restoreProperty has the restoreMark of a volume.
const restoreProperty = "keel:restore"

// A restoreMark describes an unfinished restore. The zero value is none.
type restoreMark struct {
	Snapshot string `json:"snapshot"`
	Keep     string `json:"keep"`

	// Refquota is lifted meanwhile, because a mixture may be larger than either state.
	Refquota int64 `json:"refquota"`

	// Begun is set before the first write. The restore then counts even without the snapshot Keep.
	Begun bool `json:"begun"`
}

func parseRestoreMark(has properties) (mark restoreMark, err error) {
	text := has[restoreProperty]
	if text != "" && (json.Unmarshal([]byte(text), &mark) != nil || mark.Snapshot == "") {
		return mark, fmt.Errorf("the property %s is %q, which this release does not understand", restoreProperty, text)
	}

	return mark, nil
}

func (r restorer) saveMark(ctx context.Context, volume string, mark restoreMark) error {
	text, _ := json.Marshal(mark) // plain data

	return pool(r).change(ctx, "set", restoreProperty+"="+string(text), volume)
}

// lock excludes other restores of the volumes, including those that Recover continues.
func (r restorer) lock(volumes ...string) (unlock func()) {
	var held []*sync.Mutex

	for _, volume := range slices.Sorted(slices.Values(volumes)) {
		stored, _ := r.restoring.LoadOrStore(volume, new(sync.Mutex))
		mutex := stored.(*sync.Mutex)

		mutex.Lock()
		held = append(held, mutex)
	}

	return func() {
		for _, mutex := range held {
			mutex.Unlock()
		}
	}
}

func (s snapshots) Restore(ctx context.Context, request driver.Restoration) error {
	r := restorer(s)
	defer r.lock(request.Volumes...)()

	all, err := r.check(ctx, request)
	if err != nil {
		return err
	}

	if request.Unmount != nil {
		if err := request.Unmount(ctx); err != nil {
			return err
		}
	}

	if err := r.checkUnused(ctx, request.Volumes); err != nil {
		return err
	}

	if err := r.checkSpace(ctx, all, request); err != nil {
		return err
	}

	err = r.mark(ctx, request.Volumes, restoreMark{Snapshot: request.Snapshot, Keep: request.Keep})
	if err == nil {
		err = s.snapshot(ctx, all, request.Keep, request.Volumes)
	}

	return errors.Join(err, r.settle(ctx, request.Volumes...))
}

// overwrite implements driver.Driver.Overwrite.
func (r restorer) overwrite(ctx context.Context, snapshot string, volumes []string) error {
	defer r.lock(volumes...)()

	_, err := r.check(ctx, driver.Restoration{Snapshot: snapshot, Volumes: volumes})
	if err := errors.Join(err, r.checkUnused(ctx, volumes)); err != nil {
		return err
	}

	if err := r.mark(ctx, volumes, restoreMark{Snapshot: snapshot, Begun: true}); err != nil {
		return err
	}

	return r.settle(ctx, volumes...)
}

// check finds what would keep a restore from ending, before any jail stops.
func (r restorer) check(ctx context.Context, request driver.Restoration) (inventory, error) {
	all, err := snapshots(r).inventory(ctx)
	if err != nil {
		return all, err
	}

	if err := all.checkNew(request.Keep, request.Volumes); err != nil {
		return all, err
	}

	for _, volume := range request.Volumes {
		if _, _, err := r.open(ctx, all, request.Snapshot, volume); err != nil {
			return all, err
		}
	}

	settings, err := pool(r).getMany(ctx, "readonly", request.Volumes)
	for volume, has := range settings {
		if has["readonly"] == "on" {
			return all, driver.ErrBusy.Withf("%s is read-only: run zfs set readonly=off %[1]s", volume)
		}
	}

	return all, err
}

// open returns the directories of a volume and of its snapshot.
func (r restorer) open(ctx context.Context, all inventory, snapshot, volume string) (dir, from string, err error) {
	if err := pool(r).mount(ctx, volume); err != nil {
		return "", "", err
	}

	from, err = snapshots(r).open(ctx, all, snapshot, volume)

	return pool(r).dir(volume), from, err
}

// checkUnused fails if a volume is mounted in a jail, or has a mount in it.
func (r restorer) checkUnused(ctx context.Context, volumes []string) error {
	list, err := mounts(r).List(ctx)

	for _, volume := range volumes {
		isContent := func(path string) bool { return isWithin(path, "/"+volume) && !isWithin(path, "/"+volume+"/.zfs") }

		for _, one := range list {
			if isContent(one.Source) || (isContent(one.Target) && one.Source != volume) {
				return driver.ErrBusy.Withf("%s is mounted at %s: unmount that first", one.Source, one.Target)
			}
		}
	}

	return err
}

// checkSpace compares the files only if the whole snapshot might not fit.
func (r restorer) checkSpace(ctx context.Context, all inventory, request driver.Restoration) error {
	var taken int64 // by the earlier volumes

	for _, volume := range request.Volumes {
		source := all.own[request.Snapshot][volume]
		parent := path.Dir(volume)

		sizes, err := pool(r).get(ctx, "referenced,available,quota,used", source, volume, parent)
		if err != nil {
			return err
		}

		free := sizes[parent].bytes("available") - taken
		if quota := sizes[volume].bytes("quota"); quota > 0 {
			free = min(free, quota-sizes[volume].bytes("used"))
		}

		needed := sizes[source].bytes("referenced")
		if needed > free/int64(2*len(request.Volumes)) {
			needed, err = r.cost(ctx, all, request.Snapshot, volume)
			if err != nil {
				return err
			}
		}

		if needed > free {
			return fmt.Errorf("%w: the restore of %s needs %d MiB, and %d MiB are free",
				driver.ErrNoSpace, volume, needed>>20, max(0, free)>>20)
		}

		taken += needed
	}

	return nil
}

// cost includes a margin for the metadata of ZFS.
func (r restorer) cost(ctx context.Context, all inventory, snapshot, volume string) (int64, error) {
	const margin = 4 << 20

	dir, from, err := r.open(ctx, all, snapshot, volume)
	if err != nil {
		return 0, err
	}

	cost, err := filework.RewindCost(ctx, dir, from)

	return cost + cost/16 + margin, err
}

// mark may replace the mark of a restore that cannot end, such as one whose snapshot was destroyed.
func (r restorer) mark(ctx context.Context, volumes []string, wanted restoreMark) error {
	all, err := pool(r).getMany(ctx, "refquota,"+restoreProperty, volumes)
	if err != nil {
		return err
	}

	for _, volume := range volumes {
		earlier, err := parseRestoreMark(all[volume])
		if err != nil {
			return err
		}

		mark := wanted
		mark.Begun = mark.Begun || earlier.Begun
		mark.Refquota = cmp.Or(earlier.Refquota, all[volume].bytes("refquota"))

		if err := r.saveMark(ctx, volume, mark); err != nil {
			return err
		}
	}

	return nil
}

// settle completes the committed restores of locked volumes, and drops the others.
func (r restorer) settle(ctx context.Context, volumes ...string) error {
	all, err := snapshots(r).inventory(ctx)
	if err != nil {
		return err
	}

	for _, volume := range volumes {
		mark, err := parseRestoreMark(all.datasets[volume])
		if err != nil {
			return err
		}

		if mark.Begun || all.own[mark.Keep][volume] != "" {
			err = r.copyBack(ctx, all, volume, mark)
		}

		if err == nil {
			err = pool(r).change(ctx, "inherit", restoreProperty, volume)
		}

		// Without its cause, because callers take ErrNoSpace to mean that nothing has changed.
		if err != nil {
			return driver.ErrBusy.Withf("the restore of %s is unfinished: %v: "+
				"the agent continues it once that is resolved; or restore another snapshot", volume, err)
		}
	}

	return nil
}

func (r restorer) copyBack(ctx context.Context, all inventory, volume string, mark restoreMark) error {
	dir, from, err := r.open(ctx, all, mark.Snapshot, volume)
	if err != nil {
		return err
	}

	mark.Begun = true
	if err := r.saveMark(ctx, volume, mark); err != nil {
		return err
	}

	if mark.Refquota == 0 {
		return filework.Rewind(ctx, dir, from)
	}

	if err := datasets(r).SetQuota(ctx, volume, 0); err != nil {
		return err
	}

	if err := filework.Rewind(ctx, dir, from); err != nil {
		return err
	}

	return r.limitAgain(ctx, volume, mark.Refquota)
}

// limitAgain leaves it to the jail to report that the restored data exceeds its size.
func (r restorer) limitAgain(ctx context.Context, volume string, refquota int64) error {
	// This commits the copy, so that what it has removed no longer counts.
	if err := datasets(r).SetQuota(ctx, volume, 0); err != nil {
		return err
	}

	return unless(datasets(r).SetQuota(ctx, volume, refquota), "less than current")
}

func (s snapshots) Recover(ctx context.Context) error {
	confined.RemoveAbandoned()

	all, err := s.inventory(ctx)
	if err != nil {
		return err
	}

	staging(s).collect(ctx, all.datasets)

	for volume, has := range all.datasets {
		if datasets(s).isVolume(volume) && has[restoreProperty] != "" {
			unlock := restorer(s).lock(volume)
			err = errors.Join(err, restorer(s).settle(ctx, volume))

			unlock()
		}
	}

	return err
}
