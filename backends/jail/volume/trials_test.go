package volume_test

import (
	"context"
	"os"
	"testing"

	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/driver/memory"
	"github.com/tlspu/keel/backends/jail/volume"
)

var both = []string{"data", "wal"}

// failTrial lets a new version write to both volumes, and returns the snapshot from before. The next restore
// fails with fault, which may be nil.
func (f *fixture) failTrial(fault error) string {
	snapshot, err := f.Trials.Prepare(f.ctx, both)
	f.do(err)

	f.write("data", "migrated")
	f.write("wal", "migrated")

	f.machine.InjectFaults(func(op, _ string) (next memory.Fault) {
		if op == "prepare restore" {
			f.equal("evicts", f.Guard.Evicts(both), true)
			next.Err = fault
			fault = nil
		}

		return next
	})

	return snapshot
}

func TestTrials(t *testing.T) {
	scenarios{
		"what the failed version wrote is kept": func(f *fixture) {
			kept, err := f.Trials.Revert(f.ctx, f.failTrial(nil), both)
			f.do(err)
			f.has("data", "first")
			f.equal("evicts", f.Guard.Evicts(both), false)

			f.machine.InjectFaults(nil)
			f.do(errorOf(f.Snapshots.Restore(f.ctx, "data", kept, false)))
			f.has("wal", "migrated")
		},

		"on a full disk it is discarded": func(f *fixture) {
			snapshot := f.failTrial(driver.ErrNoSpace)

			kept, err := f.Trials.Revert(f.ctx, snapshot, both)
			f.do(err)
			f.has("data", "first")
			f.equal("kept", kept, "")
			f.equal("snapshots", f.snapshots(), []string{snapshot})
		},

		"no volume is emptied for a driver that can overwrite it": func(f *fixture) {
			f.options.Driver.Overwrite = func(context.Context, string, []string) error { return errFault }
			f.restart()

			f.is(errorOf(f.Trials.Revert(f.ctx, f.failTrial(driver.ErrNoSpace), both)), errFault)
			f.has("data", "migrated")
		},

		"an emptied volume is not reported as restored": func(f *fixture) {
			snapshot := f.failTrial(driver.ErrNoSpace)
			f.machine.Fail("restore", "", errFault)

			f.is(errorOf(f.Trials.Revert(f.ctx, snapshot, both)), errFault)
			f.has("data", "")
		},

		"no volume is emptied if the snapshot of one is unreadable": func(f *fixture) {
			snapshot := f.failTrial(driver.ErrNoSpace)
			f.machine.Fail("read snapshot", dataset("wal"), errFault)

			f.is(errorOf(f.Trials.Revert(f.ctx, snapshot, both)), errFault)
			f.has("data", "migrated")
			f.has("wal", "migrated")
		},

		"no other error empties a volume": func(f *fixture) {
			f.is(errorOf(f.Trials.Revert(f.ctx, f.failTrial(errFault), both)), errFault)
			f.has("data", "migrated")
		},

		"a failed snapshot is no way back": func(f *fixture) {
			f.machine.Fail("take snapshot", "", errFault)
			f.is(errorOf(f.Trials.Prepare(f.ctx, both)), errFault)
		},

		"there must be space for a second copy": func(f *fixture) {
			f.options.Driver.Datasets = &shrinking{Datasets: f.options.Driver.Datasets, free: 3 << 30}
			f.restart()

			f.is(errorOf(f.Trials.Prepare(f.ctx, both)), driver.ErrNoSpace)
			f.equal("snapshots", len(f.snapshots()), 0)
		},
	}.run(t)
}

// shrinking has 1 GiB less each time that it is asked.
type shrinking struct {
	driver.Datasets

	free int64
}

func (s *shrinking) Free(context.Context) (int64, error) {
	s.free -= 1 << 30

	return s.free, nil
}

func TestVersions(t *testing.T) {
	has := func(f *fixture, name, want string) {
		got, err := volume.LastVersion(f.options.Files, name)
		f.do(err)
		f.equal("version of "+name, got, want)
	}

	scenarios{
		"each volume has one until it is deleted": func(f *fixture) {
			f.do(f.Trials.Remember(f.ctx, both, "one"))
			f.do(f.Catalog.Delete(f.ctx, "data"))

			has(f, "data", "")
			has(f, "wal", "one")
		},
		"a damaged one is not missing": func(f *fixture) {
			f.do(os.WriteFile(f.dir+"/data.version.json", []byte("{"), 0o600))
			f.fails(errorOf(volume.LastVersion(f.options.Files, "data")), "data.version.json")
		},
	}.run(t)
}
