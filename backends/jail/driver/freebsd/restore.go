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

// A restorer restores volumes by copying the differences back from a snapshot. It does not use zfs rollback, which
// would destroy all later snapshots. Nor does it use a clone, which is a different dataset that the operator's
// replication could not continue.
//
// A restore has three steps. First, each volume gets a restoreMark. Then one snapshot of the current content is taken,
// which commits the restore. Finally, each volume's files are copied and its mark is removed. ZFS writes a property
// change to the disk only after all earlier writes, so even after a power cut a half-restored volume still has its
// mark.
type restorer struct{ *system }

// restoreProperty is the ZFS user property that holds the restoreMark of a volume, as JSON.
const restoreProperty = "keel:restore"

// A restoreMark is the record of an unfinished restore. It is stored in a ZFS property of the volume, so that the
// restore can continue after a crash. The zero value means that no restore is unfinished.
type restoreMark struct {
	Snapshot string `json:"snapshot"`
	Keep     string `json:"keep"`

	// Refquota is the volume's original limit. The limit is lifted during the copy, because a mixture of old and new
	// files may be larger than either state.
	Refquota int64 `json:"refquota"`

	// Begun is set before the first write to the volume. From then on the restore must be completed, even if the
	// snapshot Keep does not exist.
	Begun bool `json:"begun"`
}

func parseRestoreMark(has properties) (mark restoreMark, err error) {
	text := has[restoreProperty]
	if text != "" && (json.Unmarshal([]byte(text), &mark) != nil || mark.Snapshot == "") {
		return mark, fmt.Errorf("the property %s is %q, which this version of Keel does not understand",
			restoreProperty, text)
	}

	return mark, nil
}

func (r restorer) saveMark(ctx context.Context, volume string, mark restoreMark) error {
	text, _ := json.Marshal(mark) // cannot fail for plain data

	return pool(r).change(ctx, "set", restoreProperty+"="+string(text), volume)
}

// lock blocks other restores of the volumes, including those that Recover continues, until unlock is called.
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

// overwrite restores volumes from a snapshot without keeping their current content, so that the restore can reuse that
// space on a full disk.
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

// check looks for problems that would prevent a restore from completing. It runs before any jail is stopped.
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

// open returns the directory of a volume, and the directory with that volume's content in the snapshot.
func (r restorer) open(ctx context.Context, all inventory, snapshot, volume string) (dir, from string, err error) {
	if err := pool(r).mount(ctx, volume); err != nil {
		return "", "", err
	}

	from, err = snapshots(r).open(ctx, all, snapshot, volume)

	return pool(r).dir(volume), from, err
}

// checkUnused returns ErrBusy if a volume is mounted in a jail, or if another file system is mounted inside the volume.
func (r restorer) checkUnused(ctx context.Context, volumes []string) error {
	list, err := mounts(r).List(ctx)

	for _, volume := range volumes {
		isContent := func(path string) bool { return isWithin(path, "/"+volume) && !isWithin(path, "/"+volume+"/.zfs") }

		for _, one := range list {
			if isContent(one.Source) || (isContent(one.Target) && one.Source != volume) {
				return driver.ErrBusy.Withf("%s is mounted at %s: unmount it before the restore", one.Source, one.Target)
			}
		}
	}

	return err
}

// checkSpace returns ErrNoSpace if the restore would not fit. It first takes the size of the whole snapshot as the
// estimate, and compares individual files only if space is tight.
func (r restorer) checkSpace(ctx context.Context, all inventory, request driver.Restoration) error {
	var taken int64 // the bytes that the preceding volumes need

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

// cost estimates how many bytes the restore of a volume writes, including a margin for ZFS metadata.
func (r restorer) cost(ctx context.Context, all inventory, snapshot, volume string) (int64, error) {
	const margin = 4 << 20

	dir, from, err := r.open(ctx, all, snapshot, volume)
	if err != nil {
		return 0, err
	}

	cost, err := filework.RewindCost(ctx, dir, from)

	return cost + cost/16 + margin, err
}

// mark writes wanted to a ZFS property of each volume, so that a restore can be resumed after a
// crash. If the property still describes an earlier, unfinished restore, two facts are carried over
// from it: the volume's original size limit, and whether files were already overwritten.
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

// settle completes or cancels the unfinished snapshot restore of each volume, and clears the ZFS
// property that tracks it. A restore is completed if it has already saved the old content in a
// snapshot, or has begun to overwrite files. Otherwise the files are left unchanged. The caller
// must have locked the volumes.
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

		// Do not wrap the cause, because callers take ErrNoSpace to mean that nothing has changed.
		if err != nil {
			return driver.ErrBusy.Withf("the restore of %s is unfinished: %v: fix this error, "+
				"and the agent will continue the restore; or restore another snapshot", volume, err)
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

// limitAgain restores a volume's size limit (refquota), which was lifted while its files were copied back. If the
// restored data exceeds the limit, the volume remains unlimited and limitAgain succeeds. The problem is then reported
// for the jail that uses the volume.
func (r restorer) limitAgain(ctx context.Context, volume string, refquota int64) error {
	// Setting a property makes ZFS commit the copy, so that deleted files no longer count against the refquota.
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
