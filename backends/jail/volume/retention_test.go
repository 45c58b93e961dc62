package volume_test

import (
	"context"
	"errors"
	"io"
	"os"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/storage/restic"
	"github.com/tlspu/keel/backends/jail/volume"
	"github.com/tlspu/keel/core/wait"
)

func (f *fixture) keeps(want ...int) {
	f.Helper()

	var numbers []int

	for _, backup := range f.repository.backups {
		number, err := strconv.Atoi(backup.ID)
		f.do(err)

		numbers = append(numbers, number)
	}

	f.equal("backups", numbers, want)
}

func TestRetention(t *testing.T) {
	scenarios{
		"it knows what a backup is worth": func(f *fixture) {
			f.backUpAndLeave()

			db := f.declare("data")
			f.backUpAfter(time.Hour)
			f.do(errorOf(f.Verifier.Verify(f.ctx, "data", time.Minute)))
			f.backUpAfter(time.Hour)
			f.backUpAfter(time.Hour)

			db.Ready = false
			f.backUpAfter(time.Hour)
			f.copies.unready = errFault
			f.is(errorOf(f.Verifier.Verify(f.ctx, "data", time.Minute)), errFault)
			f.backUpAfter(time.Hour)

			f.keeps(0, 1, 3, 5)
		},

		"it waits for a verification": func(f *fixture) {
			f.declare("data")
			f.backUpAfter(0)

			f.repository.during = func() error {
				f.repository.during = nil
				f.backUpAfter(time.Hour)

				return nil
			}

			f.do(errorOf(f.Verifier.Verify(f.ctx, "data", time.Minute)))
			f.backUpAfter(5 * time.Minute)
			f.keeps(0, 1)
		},

		"it ends when a clone appears, but the backups go on": func(f *fixture) {
			f.declare("data")
			f.backUpAfter(0)

			clone := f.repository.backups[0]
			clone.ID = "00000099"
			clone.Writer = "clone"
			f.repository.backups = append(f.repository.backups, clone)

			f.backUpAfter(time.Hour)
			f.backUpAfter(time.Hour)
			f.keeps(0, 99, 1, 2)
			f.do(f.admit())
			f.equal("reported", f.Backups.Statuses()["data"].OtherWriter != "", true)
		},

		"it prunes once a day, also after a restart": func(f *fixture) {
			f.declare("data")

			for range 6 {
				f.restart()
				f.backUpAfter(13 * time.Hour)
			}

			f.equal("prunes", f.repository.prunes, 2)
		},

		"a node that may be lost does not prune": func(f *fixture) {
			f.declare("data")
			f.backUpAfter(0)
			f.Cluster.InTouchFor(time.Minute)
			f.backUpAfter(25 * time.Hour)
			f.equal("prunes", f.repository.prunes, 0)

			f.repository.onPrune = func(ctx context.Context) error { return wait.Sleep(ctx, time.Hour) }
			f.Cluster.InTouchFor(61 * time.Minute)
			f.backUpAfter(time.Hour)
			f.equal("interrupted", strings.Contains(f.Backups.Statuses()["data"].Error, "canceled"), true)
		},

		"snapshots of an operator stay, and hold up a move": func(f *fixture) {
			for range 4 {
				f.do(errorOf(f.Snapshots.Restore(f.ctx, "data", f.snapshot("data"), false)))
			}

			f.equal("snapshots", len(f.snapshots()), 8)
			f.fails(f.Moves.Fence(f.ctx, volume.Move{ID: "1", Volumes: move.Volumes}), "--discard-snapshots")
		},
	}.run(t)
}

func TestPlans(t *testing.T) {
	scenarios{
		"one outlives its jail, and only that can drop it": func(f *fixture) {
			f.declare("data")
			f.hasMade(1, 0)

			f.jails.all = []volume.Jail{{Name: "one-off", Volumes: move.Volumes, Unprotected: move.Volumes}}
			f.restart()
			f.hasMade(2, time.Hour)

			f.jails.all[0].Name = "db"
			f.hasMade(2, time.Hour)

			f.jails.all = nil
			f.hasMade(2, time.Hour)
		},

		"a verification uses no cache": func(f *fixture) {
			f.backUpAndLeave()
			f.declare("data")

			damaged := *f.repository
			damaged.during = func() error { return errFault }

			f.options.CacheDir = f.TempDir()
			f.options.OpenRepository = func(r restic.Repository) volume.Repository {
				return map[bool]*fakeRepository{true: &damaged, false: f.repository}[r.Cache == ""]
			}

			f.restart()
			f.is(errorOf(f.Verifier.Verify(f.ctx, "data", time.Minute)), errFault)
		},

		"a verification has a schedule": func(f *fixture) {
			f.declare("data").Backups[0].VerifyEvery = "24h"
			f.backUpAfter(0)

			f.copies.unready = errFault
			f.runFor(8 * time.Second)
			f.equal("failed", f.Backups.Statuses()["data"].VerifyError != "", true)

			f.copies.unready = nil
			f.runFor(2 * time.Minute)

			status := f.Backups.Statuses()["data"]
			f.equal("error", status.VerifyError, "")
			f.equal("due", status.VerifyDue, status.Verified.Add(24*time.Hour))
		},
	}.run(t)
}

func (f *fixture) withDump() *volume.Jail {
	db := f.declare("data")
	db.Backups[0].Dump = &apijail.Dump{}
	db.Backups[0].Sensitive = []string{"[client]\npass=hunter2"}
	f.jails.dump = "dumped"
	f.backUpAfter(0)

	return db
}

func TestDumps(t *testing.T) {
	scenarios{
		"one needs no pause, a failed one is none, and a jail that is down has files": func(f *fixture) {
			db := f.withDump()
			f.equal("events", len(f.jails.events), 0)

			f.jails.dump = ""
			f.hasMade(1, time.Hour)

			f.fails(errors.New(f.Backups.Statuses()["data"].Error), "injected: error: *** at db://me:***host: see")

			db.Running = false
			f.hasMade(2, time.Hour)
		},

		"only a complete load replaces the content": func(f *fixture) {
			f.withDump().Volumes = both

			for _, fault := range []*error{&f.copies.unready, &f.copies.loadErr, &f.copies.stopErr} {
				*fault = errFault
				f.is(f.restore("data", firstBackup, options{}), errFault)
				f.has("data", "first")

				*fault = nil
			}

			f.copies.starts = 0
			f.do(f.restore("data", firstBackup, options{}))
			f.has("data", "dumped")
			f.equal("starts with another volume", f.copies.starts, 2)
			f.equal("the copy exists", f.copies.exists, false)
		},

		"a recovery that cannot load one leaves the earlier data in reach": func(f *fixture) {
			f.withDump()
			f.jails.all = nil
			f.do(errorOf(f.recover("")))

			f.do(f.Archives.Export(f.ctx, "data", "", time.Second, io.Discard))
			f.do(errorOf(f.Backups.Promote(f.ctx, "data", 0)))
			f.do(f.admit())
		},

		"one that can keeps it as a snapshot": func(f *fixture) {
			db := *f.withDump()
			f.jails.all = nil
			f.do(errorOf(f.recover("")))

			f.jails.all = []volume.Jail{db}
			f.is(f.Admission.Admit(f.ctx, f.use()), volume.ErrPreparing)
			synctest.Wait()
			f.equal("snapshots", len(f.snapshots()), 1)
		},

		"its jail must not need to write to the host": func(f *fixture) {
			j := &apijail.Jail{Spec: apijail.Spec{Volumes: []apijail.Volume{{HostPath: "/srv/logs"}}}}
			f.fails(volume.CheckDump(f.withDump().Backups[0], j), "cannot write to /srv/logs")
		},

		"a recovered one is no volume until its jail has loaded it": func(f *fixture) {
			db := *f.withDump()
			f.jails.all = nil
			f.lose("data")
			f.do(errorOf(f.recover("")))

			f.do(errorOf(f.Backups.Promote(f.ctx, "data", 0)))
			f.is(f.Archives.Export(f.ctx, "data", "", time.Second, io.Discard), driver.ErrBusy)
			f.is(f.Moves.Send(f.ctx, "data", io.Discard, closed()), driver.ErrBusy)
			f.hasMade(1, time.Hour)

			mayLoad := make(chan struct{})
			f.copies.onPrepare = func() { <-mayLoad }

			f.jails.all = []volume.Jail{db}
			f.is(f.admit(), volume.ErrPreparing)
			f.is(f.Admission.Admit(f.ctx, f.use()), volume.ErrPreparing)
			synctest.Wait()
			f.is(f.admit(), volume.ErrPreparing)

			close(mayLoad)
			synctest.Wait()

			f.do(f.admit())
			f.has("data", "dumped")
			f.equal("snapshots", len(f.snapshots()), 0)
		},
	}.run(t)
}

func TestFullDisk(t *testing.T) {
	scenarios{
		"a jail that is down stays so while its data leaves": func(f *fixture) {
			f.machine.Fail("take snapshot", "", driver.ErrNoSpace)
			f.declare("data").IsDown = true

			f.repository.during = func() error {
				f.equal("evicted", f.Guard.Evicts(move.Volumes), true)
				return nil
			}

			f.hasMade(1, 0)
			f.do(f.Archives.Export(f.ctx, "data", "", time.Second, io.Discard))
			f.equal("evicted afterwards", f.Guard.Evicts(move.Volumes), false)
		},

		"a volume that arrives without a jail has ballast files": func(f *fixture) {
			f.options.Driver.QuotaNotEnforced = "as on Linux"
			f.restart()
			f.lose("data")
			f.do(f.receive(f.stream("wal")))
			f.do(errorOf(os.Stat(f.dir + "/.ballast-0")))
		},

		"what was read after the end of a pause is no backup": func(f *fixture) {
			f.options.Driver.Pause = func(ctx context.Context, _ []string, _ time.Duration, read func(context.Context) error) error {
				return errors.Join(read(ctx), driver.ErrPauseExceeded)
			}

			f.restart()
			f.machine.Fail("take snapshot", "", driver.ErrNoSpace)
			f.declare("data")

			f.fails(errorOf(f.Backups.Take(f.ctx, "data")), "keel stop db")
			f.keeps()
		},
	}.run(t)
}
