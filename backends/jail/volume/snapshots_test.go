package volume_test

import (
	"bytes"
	"context"
	"io"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/storage"
	"github.com/tlspu/keel/backends/jail/storage/volumefs"
	"github.com/tlspu/keel/backends/jail/volume"
)

// watchedSnapshots notes what the memory driver has no use for.
type watchedSnapshots struct {
	driver.Snapshots

	volatile   bool // the last snapshot
	recoveries int
}

func (s *watchedSnapshots) Take(ctx context.Context, name string, volumes []string, o driver.TakeOptions) error {
	s.volatile = o.Volatile

	return s.Snapshots.Take(ctx, name, volumes, o)
}

// Recover fails the first time.
func (s *watchedSnapshots) Recover(context.Context) error {
	s.recoveries++
	if s.recoveries == 1 {
		return errFault
	}

	return nil
}

func (f *fixture) watchSnapshots() *watchedSnapshots {
	watched := &watchedSnapshots{Snapshots: f.options.Driver.Snapshots}
	f.options.Driver.Snapshots = watched
	f.restart()

	return watched
}

func TestSnapshots(t *testing.T) {
	scenarios{
		"the volumes of a jail are captured and restored together": func(f *fixture) {
			f.declare(both...)
			snapshot := f.snapshot("data")
			f.write("data", "second")
			f.write("wal", "second")

			f.jails.onEvict = func() bool { return f.Guard.Evicts([]string{"wal"}) }

			restored, err := f.Snapshots.Restore(f.ctx, "data", snapshot, false)
			f.do(err)
			f.has("wal", "first")
			f.equal("events", f.jails.events, []string{"hold db", "evict db", "readmit db"})

			f.do(errorOf(f.Snapshots.Restore(f.ctx, "wal", restored.Kept, true)))
			f.has("data", "first")
			f.has("wal", "second")
		},

		"nothing is restored under a jail that does not stop": func(f *fixture) {
			f.declare("data")
			snapshot := f.snapshot("data")
			f.write("data", "second")
			f.jails.onEvict = func() bool { return false }

			f.fails(errorOf(f.Snapshots.Restore(f.ctx, "data", snapshot, false)), "jail db has not stopped")
			f.has("data", "second")
			f.equal("readmitted", slices.Contains(f.jails.events, "readmit db"), true)
		},

		"a jail with an unreadable record is paused too": func(f *fixture) {
			f.declare("wal")
			obstacles["unreadable"](f)
			f.snapshot("data")
			f.equal("events", f.jails.events, []string{"hold other"})
		},

		"a jail that appears meanwhile was not paused": func(f *fixture) {
			f.jails.onHold = func() { f.declare("data") }
			f.is(errorOf(f.Snapshots.Take(f.ctx, "data", time.Second)), driver.ErrBusy)
		},

		"only those of the volume can be named": func(f *fixture) {
			f.is(errorOf(f.Snapshots.Delete(f.ctx, "data", f.snapshot("wal"))), driver.ErrNotFound)

			f.plant("19990101-000000-transfer")
			f.is(errorOf(f.Snapshots.Restore(f.ctx, "data", "19990101-000000-transfer", false)), driver.ErrNotFound)
			f.is(errorOf(f.Snapshots.List(f.ctx, "missing")), driver.ErrNotFound)
		},

		"no half of a snapshot is left": func(f *fixture) {
			f.declare(both...)
			f.do(errorOf(f.Snapshots.Delete(f.ctx, "data", f.snapshot("data"))))
			f.equal("snapshots", len(f.snapshots()), 0)
		},

		"only temporary ones skip the sync": func(f *fixture) {
			watched := f.watchSnapshots()

			f.backUpAndLeave()
			f.equal("that of a backup is volatile", watched.volatile, true)

			f.snapshot("data")
			f.equal("that of an operator is volatile", watched.volatile, false)

			f.do(errorOf(f.Trials.Prepare(f.ctx, both)))
			f.equal("that of a trial is volatile", watched.volatile, false)
		},
	}.run(t)
}

func TestSnapshots_retention(t *testing.T) {
	scenarios{
		"each cause and each volume counts by itself": func(f *fixture) {
			update := func(volumes ...string) string {
				name, err := f.Trials.Prepare(f.ctx, volumes)
				f.do(err)

				return name
			}

			const failed = "19990101-000000-failed-update"

			f.plant(failed)
			shared := update(both...)
			update("data")

			want := []string{failed, shared, update("data"), update("data")}
			f.equal("snapshots", f.snapshots(), want)
		},

		"the newest stays after the clock went back": func(f *fixture) {
			for range 3 {
				f.offset -= time.Hour
				newest := f.snapshot("data")
				f.equal("newest", slices.Max(f.snapshots()), newest)
			}
		},

		"a new agent cleans up, and leaves foreign snapshots alone": func(f *fixture) {
			watched := f.watchSnapshots()
			f.plant("19990101-000000-transfer")
			f.plant("not-by-keel-but-transfer")
			f.copies.exists = true

			f.runFor(time.Minute)
			f.equal("attempts to complete a restore", watched.recoveries, 2)
			f.equal("snapshots", f.snapshots(), []string{"not-by-keel-but-transfer"})
			f.equal("a copy exists", f.copies.exists, false)
		},
	}.run(t)
}

func TestArchives(t *testing.T) {
	scenarios{
		"an export of a snapshot can be imported": func(f *fixture) {
			snapshot := f.snapshot("data")
			f.write("data", "second")

			var archive bytes.Buffer
			f.do(f.Archives.Export(f.ctx, "data", snapshot, 0, &archive))
			f.do(errorOf(f.Archives.Import(f.ctx, "new", false, &archive)))
			f.has("new", "first")
		},

		"content is only replaced on request, by a complete archive": func(f *fixture) {
			f.write("wal", "other")
			f.is(errorOf(f.Archives.Import(f.ctx, "data", false, f.archive("wal"))), driver.ErrExists)

			cut := io.LimitReader(f.archive("wal"), 2048)
			f.is(errorOf(f.Archives.Import(f.ctx, "data", true, cut)), volumefs.ErrBadArchive)
			f.has("data", "first")

			restored, err := f.Archives.Import(f.ctx, "data", true, f.archive("wal"))
			f.do(err)
			f.has("data", "other")
			f.equal("snapshots", f.snapshots(), []string{restored.Kept})
		},

		"an import respects the quota and the reserved space": func(f *fixture) {
			f.do(f.options.Driver.Datasets.SetQuota(f.ctx, dataset("data"), 1))
			f.is(errorOf(f.Archives.Import(f.ctx, "data", true, f.archive("wal"))), driver.ErrNoSpace)

			f.do(f.machine.SetSpace(f.ctx, storage.MinFreeSpace))
			f.is(errorOf(f.Archives.Import(f.ctx, "new", false, f.archive("wal"))), driver.ErrNoSpace)
		},
	}.run(t)
}

func TestCatalog(t *testing.T) {
	scenarios{
		"a deletion takes the snapshots and records of this volume along": func(f *fixture) {
			f.backUpAndLeave()
			f.snapshot("data")
			other := f.snapshot("wal")
			f.fence()

			f.do(f.Catalog.Delete(f.ctx, "data"))
			f.equal("snapshots", f.snapshots(), []string{other})

			records, _ := filepath.Glob(f.dir + "/data.*")
			f.equal("records", len(records), 0)

			volumes, err := f.Catalog.List(f.ctx)
			f.do(err)
			f.equal("volumes", volumes, []jailapi.Volume{{Name: "wal", Jails: []string{}, VolumeCopy: f.copyOf("wal")}})
		},

		"a failed deletion leaves the fence": func(f *fixture) {
			f.fence()
			f.do(f.machine.MarkBusy(f.ctx, dataset("data"), true))
			f.is(f.Catalog.Delete(f.ctx, "data"), driver.ErrBusy)
			f.isFenced(true)
		},

		"a name cannot lead to another dataset": func(f *fixture) {
			const nested = "data/inner"

			f.do(f.options.Driver.Datasets.Create(f.ctx, dataset(nested), 0, nil))
			f.is(f.Catalog.Delete(f.ctx, nested), driver.ErrNotFound)
			f.is(f.Moves.Receive(f.ctx, move, nested, nil, nil), driver.ErrNotFound)
			f.is(f.Archives.Export(f.ctx, nested, "", 0, io.Discard), driver.ErrNotFound)
			f.fails(errorOf(f.Archives.Import(f.ctx, nested, true, f.archive("wal"))), "the name of volume")
			f.fails(errorOf(f.Backups.Find(f.ctx, nested, volume.BackupSecret{Name: "backups"})), "the name of volume")
		},
	}.run(t)
}

func TestDelete_keepsAllOfABusyVolume(t *testing.T) {
	f := newFixture(t)
	f.create("idle", "text")
	f.snapshot("idle")
	f.do(f.Trials.Remember(f.ctx, []string{"idle"}, "v1"))

	version := func() string {
		last, err := volume.LastVersion(f.options.Files, "idle")
		f.do(err)

		return last
	}

	f.do(f.machine.MarkBusy(f.ctx, dataset("idle"), true))
	f.is(f.Catalog.Delete(f.ctx, "idle"), driver.ErrBusy)
	f.equal("snapshots after a refusal", len(f.snapshots()), 1)
	f.equal("version after a refusal", version(), "v1")

	f.do(f.machine.MarkBusy(f.ctx, dataset("idle"), false))
	f.do(f.Catalog.Delete(f.ctx, "idle"))
	f.equal("version", version(), "")
	f.equal("snapshots", len(f.snapshots()), 0)
}
