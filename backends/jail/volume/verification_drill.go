package volume

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/wait"
)

// minFreeMemory is what a drill leaves to the running applications, in bytes.
const minFreeMemory = 128 << 20

// These errors end a drill, which is no failure of the backups.
var (
	errShortOfDisk   = errors.New("disk space is short")
	errShortOfMemory = errors.New("memory is short")
)

// rehearse runs a drill on the backups, unless there is nothing to run or no room to run it.
func (v *verification) rehearse(ctx context.Context) error {
	jail := v.requested.jail
	hasOnlyLibraries := !slices.ContainsFunc(v.subjects, func(s *subject) bool { return !s.isLibrary() })

	switch {
	case hasOnlyLibraries && jail.Application == "":
		return nil
	case jail.Name == "":
		v.note("only the data was checked, because jail %s no longer exists", v.requested.Jail)
		return nil
	}

	v.store.copiesInUse.RLock()
	defer v.store.copiesInUse.RUnlock()

	drill, err := v.store.Copies.PrepareDrill(ctx, jail.Name)
	if err != nil {
		return err
	}

	if err := v.checkLoadable(); err != nil {
		return err
	}

	for _, phrase := range drill.LeftOut {
		v.note("not started: %s", phrase)
	}

	if len(drill.Jails) == 0 {
		return nil
	}

	err = v.withinMeans(ctx, drill, func(ctx context.Context, budget int64) error { return v.judge(ctx, drill, budget) })
	if errors.Is(err, driver.ErrNoSpace) || host.IsNoSpace(err) {
		err = errShortOfDisk
	}

	if errors.Is(err, errShortOfDisk) || errors.Is(err, errShortOfMemory) {
		v.note("only the data was checked, because %v", err)
		return nil
	}

	return err
}

// checkLoadable returns an error for a dump that no recovery could load.
func (v *verification) checkLoadable() error {
	for _, s := range v.subjects {
		if !s.latest.Dump {
			continue
		}

		if _, err := v.store.Copies.Prepare(s.Jail); err != nil {
			return v.explain(s, err)
		}
	}

	return nil
}

// withinMeans calls work with the disk space that it may use. It does not begin, and it ends the work, if the disk would
// be reported as almost full, or if the host is about to run out of memory.
func (v *verification) withinMeans(ctx context.Context, drill Drill, work func(ctx context.Context, budget int64) error) error {
	var size int64

	for _, s := range v.subjects {
		switch {
		case s.isLibrary():
		case s.latest.Dump:
			size += 2 * s.meta.History.Bytes // with its indexes and logs
		default:
			size += max(s.latest.Data, s.meta.History.Bytes-s.latest.Holes)
		}
	}

	budget, err := v.spare(ctx, size, drill.Memory)
	if err != nil {
		return err
	}

	watched, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)

	go func() {
		for wait.Sleep(watched, 200*time.Millisecond) == nil {
			if _, err := v.spare(watched, 0, 0); errors.Is(err, errShortOfDisk) || errors.Is(err, errShortOfMemory) {
				cancel(err)
			}
		}
	}()

	err = work(watched, budget)
	if err != nil && watched.Err() != nil {
		return context.Cause(watched)
	}

	return err
}

// spare returns the bytes that can be written before the disk is almost full. It fails if the host cannot spare the
// given bytes of disk space and of memory.
func (v *verification) spare(ctx context.Context, space, memory int64) (int64, error) {
	disk, err := v.store.disk(ctx)
	if err != nil {
		return 0, err
	}

	budget := disk.Free - disk.Threshold()
	if budget < space {
		return 0, errShortOfDisk
	}

	if measure := v.store.Driver.AvailableMemory; measure != nil {
		if available, err := measure(); err == nil && available-memory < minFreeMemory {
			return 0, errShortOfMemory
		}
	}

	return budget, nil
}

// judge runs a drill, and returns an error if a backup is to blame for a jail that does not work.
//
// A jail may also fail because it needs the outside network, or the files of a library. So its failure only counts if
// the same drill has worked before, or if the jail has restored data and works in a second drill without any.
func (v *verification) judge(ctx context.Context, drill Drill, budget int64) error {
	fillers := map[string]Filler{}

	for _, s := range v.subjects {
		if !s.isLibrary() {
			fillers[s.Volume] = func(dir string) error {
				err := s.source.extract(ctx, s.latest, dir, budget)
				s.isRestored = err == nil

				return v.explain(s, err)
			}
		}
	}

	failures, err := drill.Run(ctx, fillers, v.timeout)
	if err != nil {
		return err
	}

	failed := slices.Sorted(maps.Keys(failures))
	isIncomplete := slices.ContainsFunc(failed, v.lacksData)

	blame := func(jail string) error {
		if s := v.restoredFor(jail); s != nil {
			return fmt.Errorf("jail %s does not work on backup %s: %w", jail, s.latest.ShortID(), failures[jail])
		}

		return fmt.Errorf("jail %s no longer works on the backups of its application: %w", jail, failures[jail])
	}

	suspects := slices.DeleteFunc(slices.Clone(failed), func(jail string) bool { return v.restoredFor(jail) == nil || v.lacksData(jail) })

	// The jails with data come first, because the others depend on them.
	for _, jail := range slices.Concat(suspects, failed) {
		if !isIncomplete && v.hasWorked(jail, drill) {
			return blame(jail)
		}
	}

	if len(suspects) > 0 {
		control, err := drill.Run(ctx, nil, v.timeout)
		if err != nil {
			return err
		}

		if i := slices.IndexFunc(suspects, func(jail string) bool { return control[jail] == nil }); i >= 0 {
			return blame(suspects[i])
		}
	}

	for _, jail := range failed {
		v.note("jail %s does not work in a copy without the outside network and the libraries, so only its data was checked", jail)
	}

	v.proof.Version = drill.Version
	v.proof.Worked = slices.DeleteFunc(slices.Clone(drill.Jails), func(jail string) bool { return failures[jail] != nil })

	return nil
}

func (v *verification) hasWorked(jail string, drill Drill) bool {
	last := v.requested.meta.History.Proof

	return last.Version == drill.Version && slices.Contains(last.Worked, jail)
}

func (v *verification) mounts(jail, volume string) bool {
	return slices.Contains(usersOf(v.store.Jails.List(), volume), jail)
}

// restoredFor returns a volume of a jail that the drill has restored, or nil.
func (v *verification) restoredFor(jail string) *subject {
	for _, s := range v.subjects {
		if s.isRestored && v.mounts(jail, s.Volume) {
			return s
		}
	}

	return nil
}

// lacksData reports whether the copy of a jail has an empty volume in the place of a library, or of a backup that is not
// tested.
func (v *verification) lacksData(jail string) bool {
	hasLibrary := func(j Jail) bool { return j.Name == jail && len(j.Libraries) > 0 }

	isUntested := func(plan backupPlan) bool {
		isSubject := slices.ContainsFunc(v.subjects, func(s *subject) bool { return s.Volume == plan.Volume })

		return !isSubject && v.mounts(jail, plan.Volume)
	}

	return slices.ContainsFunc(v.store.Jails.List(), hasLibrary) || slices.ContainsFunc(v.plans, isUntested)
}
