package volume_test

import (
	"context"
	"errors"
	"maps"
	"os"
	"testing"
	"time"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/storage/restic"
	"github.com/tlspu/keel/backends/jail/volume"
	"github.com/tlspu/keel/test/support/statetest"
)

// backUpAndLeave backs up data for a jail that is then deleted.
func (f *fixture) backUpAndLeave() {
	f.Helper()
	f.declare("data")
	f.do(errorOf(f.Backups.Take(f.ctx, "data")))
	f.jails.all = nil
}

func (f *fixture) backUpAfter(elapsed time.Duration) {
	f.offset += elapsed
	f.BackUpWhatIsDue(f.ctx)
}

// hasMade checks the number of all backups so far, once more time has passed.
func (f *fixture) hasMade(want int, elapsed time.Duration) {
	f.Helper()
	f.backUpAfter(elapsed)
	f.equal("backups made", len(f.repository.archives), want)
}

func (f *fixture) recover(id string) (jailapi.RecoveredVolume, error) {
	return f.Backups.Restore(f.ctx, volume.RestoreRequest{
		RestoreOptions: options{TakeOver: true},
		Volume:         "data",
		Backup:         id,
		Secret:         volume.BackupSecret{Name: "backups"},
	})
}

func TestBackups_schedule(t *testing.T) {
	scenarios{
		"the agent makes them by itself": func(f *fixture) {
			f.declare("data")
			f.runFor(8 * time.Second)
			f.equal("backups", len(f.repository.backups), 1)
			f.equal("snapshots", len(f.snapshots()), 0)
		},

		"they follow the interval, also after a restart or a wrong clock": func(f *fixture) {
			f.declare("data")
			f.hasMade(1, 0)
			f.restart()
			f.hasMade(1, 59*time.Minute)
			f.hasMade(2, time.Minute)
			f.hasMade(3, -24*time.Hour)
			f.equal("the one that is kept", f.repository.backups[0].ID, "00000002")
		},

		"the first waits a while for the jail": func(f *fixture) {
			f.declare("data").Ready = false
			f.hasMade(0, 0)
			f.hasMade(1, 10*time.Minute)
		},

		"none is due before an update has passed": func(f *fixture) {
			f.declare("data").Trial = &volume.Trial{}
			f.hasMade(0, 0)

			f.declare("data").Trial = &volume.Trial{Postponed: true}
			f.hasMade(1, 0)
		},

		"a new repository needs one at once": func(f *fixture) {
			f.declare("data")
			f.hasMade(1, 0)

			f.secret[apijail.RepositoryKey] = []byte("rest:https://example.org/")
			f.hasMade(2, 0)
		},

		"a failure is shown, and tried again after a pause": func(f *fixture) {
			f.declare("data")
			f.repository.during = func() error { return errFault }
			f.hasMade(0, 0)

			status := f.Backups.Statuses()["data"]
			f.equal("status", status, jailapi.BackupStatus{Secret: "backups", Every: "1h", Due: status.Due, Error: "injected"})

			f.repository.during = nil
			f.hasMade(0, time.Second)
			f.hasMade(1, time.Minute)
		},
	}.run(t)
}

func TestBackups(t *testing.T) {
	scenarios{
		"a repository that has vanished is not created again": func(f *fixture) {
			f.backUpAndLeave()
			f.repository.exists = false

			f.declare("data")
			f.is(errorOf(f.Backups.Take(f.ctx, "data")), restic.ErrMissing)
		},

		"a node only creates a repository with the lease": func(f *fixture) {
			f.options.WithLease = func(context.Context, string, func(context.Context) error) error { return errFault }
			f.restart()

			f.declare("data")
			f.is(errorOf(f.Backups.Take(f.ctx, "data")), errFault)
		},

		"a permission can be withdrawn": func(f *fixture) {
			f.options.Allowed.BackupPaths = nil
			f.restart()

			f.declare("data")
			f.fails(errorOf(f.Backups.Take(f.ctx, "data")), "--allow-backup-path")
			f.fails(errorOf(f.Backups.List(f.ctx, "data")), "--allow-backup-path")
			f.fails(errorOf(f.recover("")), "--allow-backup-path")
		},

		"the volume and its snapshot stay during the upload": func(f *fixture) {
			f.repository.during = func() error {
				f.jails.all = nil
				f.Prune(f.ctx)
				f.equal("busy", errors.Is(f.Catalog.Delete(f.ctx, "data"), driver.ErrBusy), true)

				return nil
			}

			f.backUpAndLeave()
		},

		"every file is read if times may hide a change": func(f *fixture) {
			f.backUpAndLeave()

			info, err := os.Stat(f.path("data") + "/rows")
			f.do(err)
			f.do(os.Rename(f.path("wal")+"/rows", f.path("data")+"/rows"))
			f.do(os.Chtimes(f.path("data")+"/rows", info.ModTime(), info.ModTime()))

			f.backUpAndLeave()
			f.equal("parent", f.repository.backups[1].Parent, "")
		},

		"a restore needs the whole ID and the whole backup": func(f *fixture) {
			f.backUpAndLeave()
			f.declare("data")
			f.write("data", "second")

			f.is(f.restore("data", "", options{}), driver.ErrExists)

			f.repository.during = func() error { return errFault }
			f.is(f.restore("data", firstBackup, options{}), errFault)
			f.has("data", "second")

			f.repository.during = nil
			f.do(f.restore("data", firstBackup, options{}))
			f.has("data", "first")
		},
	}.run(t)
}

func TestBackups_ofALostVolumeOutlastItsSuccessor(t *testing.T) {
	all := scenarios{
		"created":  func(f *fixture) { f.create("data", "empty") },
		"imported": func(f *fixture) { f.do(errorOf(f.Archives.Import(f.ctx, "data", false, f.archive("wal")))) },
		"moved": func(f *fixture) {
			f.do(f.receive(f.stream("wal")))
			f.do(f.Moves.Keep(f.ctx, move))
			f.assign("node", f.copyOf("data").VolumeIdentity)
		},
	}

	for name, replace := range all {
		all[name] = func(f *fixture) {
			f.backUpAndLeave()
			f.lose("data")
			replace(f)
			f.backUpAndLeave()

			f.fails(errorOf(f.recover("")), "backups of several volumes")
			f.do(errorOf(f.recover(firstBackup)))
			f.has("data", "first")
		}
	}

	all.run(t)
}

func TestBackups_Recover(t *testing.T) {
	scenarios{
		"there must be a backup": func(f *fixture) {
			f.is(errorOf(f.recover("")), driver.ErrNotFound)
		},

		"an earlier copy is kept, without its fence": func(f *fixture) {
			f.backUpAndLeave()
			f.write("data", "obsolete")
			f.fence()

			recovered, err := f.recover("")
			f.do(err)
			f.has("data", "first")
			f.isFenced(false)
			f.equal("snapshots", f.snapshots(), []string{recovered.Kept})

			f.backUpAndLeave()
			f.equal("backups", len(f.repository.backups), 2)
		},

		"a failure leaves the fence": func(f *fixture) {
			f.backUpAndLeave()
			f.fence()
			f.repository.during = func() error { return errFault }

			f.is(errorOf(f.recover("")), errFault)
			f.isFenced(true)
		},

		"the data of a jail is not replaced, even if that is applied meanwhile": func(f *fixture) {
			f.backUpAndLeave()
			f.write("data", "second")

			f.repository.during = func() error {
				f.declare("data")
				return nil
			}

			f.is(errorOf(f.recover("")), driver.ErrExists)

			f.repository.during = func() error { return errFault }
			f.is(errorOf(f.recover("")), driver.ErrExists)
			f.has("data", "second")
		},
	}.run(t)
}

func TestVerifier(t *testing.T) {
	scenarios{
		"the copy runs on the backup, decides, and is removed": func(f *fixture) {
			f.backUpAndLeave()
			f.declare("data")
			f.write("data", "second")

			for _, result := range []error{nil, errFault} {
				f.copies.unready = result
				f.is(errorOf(f.Verifier.Verify(f.ctx, "data", time.Minute)), result)
				f.equal("content of the copy", f.copies.content, "first")
				f.equal("the copy exists", f.copies.exists, false)
				f.has("data", "second")
			}
		},

		"one jail neither waits for another, nor removes its copy": func(f *fixture) {
			f.declare(both...)
			f.backUpAfter(0)

			other := *f.declare("wal")
			other.Backups[0].Jail = "other"
			other.Name = "other"

			f.declare("data")
			f.jails.all = append(f.jails.all, other)

			f.copies.onPrepare = func() {
				f.copies.onPrepare = nil
				f.do(errorOf(f.Verifier.Verify(f.ctx, "wal", time.Minute)))
				f.equal("sweeps meanwhile", f.copies.sweeps, 0)
			}

			f.do(errorOf(f.Verifier.Verify(f.ctx, "data", time.Minute)))
			f.equal("sweeps", f.copies.sweeps, 1)
		},

		"asking before the first backup is no failure": func(f *fixture) {
			f.create("data", "rows")
			f.declare("data")

			if _, err := f.Verifier.Verify(f.ctx, "data", time.Minute); err == nil {
				f.Error("verified a backup that does not exist")
			}

			f.equal("the recorded error", f.Backups.Statuses()["data"].VerifyError, "")
		},

		"a failure is recorded": func(f *fixture) {
			f.declare("data")
			f.backUpAfter(0)

			f.copies.unready = errFault

			f.is(errorOf(f.Verifier.Verify(f.ctx, "data", time.Minute)), errFault)
			f.equal("failed", f.Backups.Statuses()["data"].VerifyError != "", true)
		},

		"a failure does not count against settings that have changed meanwhile": func(f *fixture) {
			f.backUpAndLeave()
			f.declare("data")

			f.repository.during = func() error {
				f.secret = apijail.SecretData{apijail.RepositoryKey: []byte("s3:https://s3.example.org/new")}

				return errFault
			}

			f.is(errorOf(f.Verifier.Verify(f.ctx, "data", time.Minute)), errFault)
			f.equal("the recorded error", f.Backups.Statuses()["data"].VerifyError, "")
		},

		"a success does not count for settings that have changed meanwhile": func(f *fixture) {
			f.backUpAndLeave()
			f.declare("data")

			original := f.secret
			f.repository.during = func() error {
				f.secret = apijail.SecretData{apijail.RepositoryKey: []byte("s3:https://s3.example.org/new")}

				return nil
			}

			f.do(errorOf(f.Verifier.Verify(f.ctx, "data", time.Minute)))

			f.secret = original
			f.equal("verified", f.Backups.Statuses()["data"].Verified, time.Time{})
		},

		"a new repository needs its own verification": func(f *fixture) {
			f.declare("data").Backups[0].VerifyEvery = "24h"
			f.backUpAfter(0)
			f.do(errorOf(f.Verifier.Verify(f.ctx, "data", time.Minute)))

			f.secret = maps.Clone(f.secret)
			f.secret[apijail.RepositoryKey] = []byte(string(f.secret[apijail.RepositoryKey]) + "/new")
			f.equal("before its first backup", f.Backups.Statuses()["data"].Verified, time.Time{})

			f.backUpAfter(time.Hour)

			status := f.Backups.Statuses()["data"]
			f.equal("backed up", status.Last != nil, true)
			f.equal("after its first backup", status.Verified, time.Time{})
			f.equal("not overdue", status.VerifyDue, *status.Last)
		},

		"the schedule does not repeat a verification that is running": func(f *fixture) {
			f.declare("data").Backups[0].VerifyEvery = "24h"
			f.backUpAfter(0)

			verifications := 0
			f.copies.onPrepare = func() {
				verifications++

				<-time.After(20 * time.Second) // on the simulated clock
			}

			manual := make(chan error)
			go func() { manual <- errorOf(f.Verifier.Verify(f.ctx, "data", time.Minute)) }()

			f.runFor(time.Minute)
			f.do(<-manual)
			f.equal("verifications", verifications, 1)
		},

		"the backup of a namesake proves nothing": func(f *fixture) {
			f.backUpAndLeave()
			f.lose("data")
			f.create("data", "other")

			f.declare("data")
			f.fails(errorOf(f.Verifier.Verify(f.ctx, "data", time.Minute)), "has no backup yet")
		},

		"nor does a copy without a backup": func(f *fixture) {
			f.declare("data")
			f.repository.exists = true
			f.is(errorOf(f.Verifier.Verify(f.ctx, "data", time.Minute)), driver.ErrNotFound)
		},
	}.run(t)
}

func TestBackups_ofOneJailDelayNoOther(t *testing.T) {
	f := newFixture(t)
	f.declare("data", "wal")

	other := f.jails.all[0]
	other.Name = "other"
	other.Backups = other.Backups[1:]
	other.Backups[0].Jail = "other"
	f.jails.all[0].Backups = f.jails.all[0].Backups[:1]
	f.jails.all = append(f.jails.all, other)

	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()

	// The upload of data lasts for two backups of wal, whose retention has to wait.
	f.repository.during = func() error {
		f.repository.during = nil

		f.backUpAfter(0)
		f.backUpAfter(time.Hour)

		return nil
	}

	f.do(errorOf(f.Backups.Take(ctx, "data")))
	f.equal("error", f.Backups.Statuses()["wal"].Error, "")
	f.equal("backups", len(f.instants("wal")), 2)

	f.backUpAfter(5 * time.Minute)
	f.equal("backups after the retention", len(f.instants("wal")), 1)
}

func TestBackups_loseNothing(t *testing.T) {
	scenarios{
		"a part of an ID chooses none": func(f *fixture) {
			f.backUpAndLeave()
			f.is(errorOf(f.recover(firstBackup[:7])), driver.ErrNotFound)
		},
		"a private volume comes back private": func(f *fixture) {
			f.do(os.Chmod(f.path("data"), 0o710))
			f.backUpAndLeave()
			f.repository.archives[firstBackup] = f.archive("wal").Bytes() // only the record has the mode
			f.lose("data")
			f.do(errorOf(f.recover("")))

			info, err := os.Stat(f.path("data"))
			f.do(err)
			f.equal("mode", info.Mode().Perm(), os.FileMode(0o710))
		},
		"a failure holds back the retention of the other volume": func(f *fixture) {
			f.declare(both...)
			f.backUpAfter(0)
			f.machine.Fail("read snapshot", dataset("wal"), errFault)
			f.backUpAfter(2 * time.Hour)

			f.equal("backups", len(f.instants("data")), 2)
		},
		"a newer record is not replaced": func(f *fixture) {
			f.do(os.WriteFile(f.dir+"/data.volume.json", []byte(statetest.Newer), 0o600))
			f.declare("data")
			f.hasMade(0, 0)
		},
	}.run(t)
}

func TestLibrary_isNeverCopied(t *testing.T) {
	declare := func(f *fixture) {
		db := f.declare("data", "wal")
		db.Libraries = []string{"wal"}
		db.Backups[1].Library = true
	}

	scenarios{
		"a snapshot of another volume leaves it out": func(f *fixture) {
			declare(f)

			taken, err := f.Snapshots.Take(f.ctx, "data", time.Minute)
			f.do(err)
			f.equal("volumes", taken.Volumes, []string{"data"})
		},

		"a backup reads its live files, and has a parent after a restart": func(f *fixture) {
			f.declare("data").Backups[0].Library = true

			f.options.Driver.Snapshots = withoutSnapshots{f.options.Driver.Snapshots}

			for range 2 {
				f.restart()
				f.do(errorOf(f.Backups.Take(f.ctx, "data")))
			}

			f.equal("parent", f.repository.backups[1].Parent, f.repository.backups[0].ID)

			f.jails.all = nil
			f.lose("data")
			f.do(errorOf(f.recover("")))
			f.has("data", "first")
		},
	}.run(t)
}

// withoutSnapshots is a driver that fails to take a snapshot.
type withoutSnapshots struct{ driver.Snapshots }

func (withoutSnapshots) Take(context.Context, string, []string, driver.TakeOptions) error {
	return errFault
}

func TestBackups_atATimeOfDay(t *testing.T) {
	scenarios{
		"it is in the host's zone, and a manual backup does not shift it": func(f *fixture) {
			zone := time.FixedZone("", 5*60*60) // the test begins at 05:00 there

			f.options.Now = func() time.Time { return time.Now().Add(f.offset).In(zone) }
			f.restart()

			declared := &f.declare("data").Backups[0]
			declared.Every = "24h"
			declared.At = "03:00"

			f.hasMade(1, 0)

			f.offset += 10 * time.Hour
			f.do(errorOf(f.Backups.Take(f.ctx, "data")))

			f.hasMade(2, 12*time.Hour-time.Minute)
			f.hasMade(3, time.Minute)
			f.hasMade(3, 24*time.Hour-time.Minute)

			f.Log("the host is off for two nights")
			f.hasMade(4, 30*time.Hour)
			f.hasMade(4, 18*time.Hour)
			f.hasMade(5, time.Minute)
		},
	}.run(t)
}
