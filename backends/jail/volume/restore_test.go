package volume_test

import (
	"context"
	"maps"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/storage/restic"
	"github.com/tlspu/keel/backends/jail/volume"
)

type options = jailapi.RestoreOptions

func (f *fixture) restore(name, id string, o options) error {
	request := volume.RestoreRequest{RestoreOptions: o, Volume: name, Backup: id, Secret: volume.BackupSecret{Name: "backups"}}

	return errorOf(f.Backups.Restore(f.ctx, request))
}

// spare returns another host with the same repository, and without the volume data.
func (f *fixture) spare() *fixture {
	other := newFixture(f.T)
	other.repository = f.repository
	other.offset = f.offset
	other.options.Node = "spare"
	other.restart()
	other.do(other.Catalog.Delete(f.ctx, "data"))

	return other
}

// encrypted says that one dataset is.
type encrypted struct {
	driver.Datasets

	name string
}

func (e encrypted) List(ctx context.Context) (map[string]driver.Dataset, error) {
	all, err := e.Datasets.List(ctx)
	all[e.name] = driver.Dataset{Encrypted: true}

	return all, err
}

func TestRestore_copies(t *testing.T) {
	scenarios{
		"a drill that runs for a week leaves production alone": func(f *fixture) {
			f.declare("data")
			f.backUpAfter(0)

			drill := f.spare()
			f.do(drill.restore("data", "", options{}))
			drill.declare("data")
			drill.write("data", "drill")

			for range 7 {
				drill.backUpAfter(24 * time.Hour)
			}

			f.keeps(0, 7)
			f.fails(f.spare().restore("data", "", options{TakeOver: true}), `00000000 from "node"`)

			f.backUpAfter(8 * 24 * time.Hour)
			f.keeps(7, 8)
			f.restart()
			f.do(f.Admission.Admit(f.ctx, f.use()))
			f.equal("another writer", f.Backups.Statuses()["data"].OtherWriter, "")
			f.fails(f.restore("data", "00000007", options{}), "has other data")

			successor := f.spare()
			f.do(successor.restore("data", "", options{TakeOver: true}))
			successor.has("data", "first")
		},

		"a takeover is reported on the old host, and stops nothing": func(f *fixture) {
			f.backUpAndLeave()

			successor := f.spare()
			f.do(successor.restore("data", "", options{TakeOver: true}))
			successor.backUpAndLeave()

			f.declare("data")
			f.backUpAfter(time.Hour)
			f.restart()
			f.do(f.Admission.Admit(f.ctx, f.use()))
			f.equal("reported", strings.Contains(f.Backups.Statuses()["data"].OtherWriter, "spare"), true)

			f.do(errorOf(f.Backups.Promote(f.ctx, "data", 0)))
			f.backUpAfter(time.Hour)
			f.equal("after a promotion", f.Backups.Statuses()["data"].OtherWriter, "")
		},

		"a host that returns is reported on the new host, whose copy remains the current one": func(f *fixture) {
			f.backUpAndLeave()

			successor := f.spare()
			f.do(successor.restore("data", "", options{TakeOver: true}))
			successor.backUpAndLeave()

			f.declare("data")
			f.backUpAfter(time.Hour)

			successor.declare("data")
			successor.backUpAfter(2 * time.Hour)
			f.equal("reported", strings.Contains(successor.Backups.Statuses()["data"].OtherWriter, `"node"`), true)
			f.fails(successor.restore("data", firstBackup, options{TakeOver: true}), "belongs to jail db")
		},

		"a volume that was lost here continues": func(f *fixture) {
			id := f.copyOf("data").ID
			f.backUpAndLeave()
			f.lose("data")

			f.do(f.restore("data", "", options{}))
			f.equal("identity", f.copyOf("data").VolumeIdentity, jailapi.VolumeIdentity{ID: id, Epoch: 2})
		},

		"any name will do, but one in use needs a word": func(f *fixture) {
			f.backUpAndLeave()
			f.write("wal", "precious")

			f.do(f.restore("by-id", firstBackup, options{}))
			f.do(f.restore("latest", "", options{From: "data"}))
			f.has("by-id", "first")
			f.equal("origin", f.copyOf("latest").Origin, f.copyOf("data").ID)

			f.fails(f.restore("other", firstBackup, options{TakeOver: true}), "its own name")
			f.fails(f.restore("other", firstBackup, options{From: "wal"}), "not of wal")
			f.fails(f.restore("wal", firstBackup, options{}), "has other data")
			f.has("wal", "precious")

			f.lose("latest")
			f.fails(f.restore("latest", firstBackup, options{}), "has other data")

			f.do(f.restore("wal", firstBackup, options{Replace: true}))
			f.has("wal", "first")
		},

		"a dump waits for its jail, whatever repository that has": func(f *fixture) {
			db := *f.withDump()
			f.jails.all = nil

			f.options.OpenRepository = func(r restic.Repository) volume.Repository {
				return map[bool]*fakeRepository{true: {}, false: f.repository}[r.Config.LocalPath() == ""]
			}

			f.restart()
			f.do(f.restore("data", firstBackup, options{}))

			db.Backups[0].Values = maps.Clone(f.secret)
			db.Backups[0].Values[apijail.RepositoryKey] = []byte("rest:https://example.org/")
			f.jails.all = []volume.Jail{db}

			f.is(f.Admission.Admit(f.ctx, f.use()), volume.ErrPreparing)
			synctest.Wait()
			f.has("data", "dumped")
		},

		"an empty directory waits for its backups from another path": func(f *fixture) {
			f.repository.backups = []restic.Backup{{Volume: "shop-files-aaaaaa", Schedule: "db-0/1h", Directory: true}}

			admit := func(jail, dir string, volumes ...string) error {
				use := volume.Use{DeclaredBackup: f.declare(volumes...).Backups[0]}
				use.Jail = jail
				use.HostPath = dir

				f.is(f.Admission.AdmitNew(use), volume.ErrPreparing)
				synctest.Wait()

				return f.Admission.AdmitNew(use)
			}

			f.fails(admit("db", f.TempDir(), "shop-files-000001"), "restore shop-files-000001 --from shop-files-aaaaaa")
			f.do(admit("db", f.path("data"), "shop-files-000002"))
			f.do(admit("db", f.TempDir(), "shop-files-000003", "shop-files-aaaaaa"))
			f.do(admit("db", f.TempDir(), "shop-logs-000004"))
			f.do(admit("web", f.TempDir(), "shop-files-000005"))
		},

		"encryption is not lost unasked": func(f *fixture) {
			f.options.Driver.Datasets = encrypted{f.options.Driver.Datasets, dataset("data")}
			f.restart()
			f.backUpAndLeave()

			f.do(f.restore("data", firstBackup, options{}))
			f.fails(f.restore("plain", firstBackup, options{}), "would be unencrypted")
			f.do(f.restore("plain", firstBackup, options{AllowUnencrypted: true}))

			f.options.Driver.Datasets = encrypted{f.options.Driver.Datasets, pool + "/keel/volumes"}
			f.restart()
			f.do(f.restore("inherits", firstBackup, options{}))
		},
	}.run(t)
}

func TestBackups_routine(t *testing.T) {
	scenarios{
		"the current key is tried at once, even if the jail has an earlier one": func(f *fixture) {
			f.declare("data")
			f.hasMade(1, 0)

			good := f.secret
			f.secret = maps.Clone(good)
			f.secret[apijail.PasswordKey] = []byte("wrong")
			f.equal("untried", f.Backups.Statuses()["data"].Untried, true)

			f.repository.during = func() error { return errFault }
			f.hasMade(1, 0)
			f.equal("error", f.Backups.Statuses()["data"].Error, "injected")
			f.equal("the wrong key has worked", f.Backups.Statuses()["data"].HasWorked, false)

			f.repository.during = nil
			f.secret = good
			f.equal("the right key has worked", f.Backups.Statuses()["data"].HasWorked, true)
			f.hasMade(2, 0)
			f.hasMade(2, time.Minute)
		},

		"only other settings end an attempt that hangs": func(f *fixture) {
			f.declare("data")
			f.repository.hangs = true
			f.runFor(time.Minute)

			f.repository.hangs = false
			f.runFor(time.Minute)
			f.equal("with the same settings", len(f.repository.backups), 0)

			f.secret = maps.Clone(f.secret)
			f.secret[apijail.PasswordKey] = []byte("corrected")
			f.runFor(time.Minute)
			f.equal("with others", len(f.repository.backups), 1)
		},

		"a retry does not wait for the pause": func(f *fixture) {
			f.declare("data")
			f.repository.during = func() error { return errFault }
			f.hasMade(0, 0)

			retry := func() error {
				result := make(chan error)
				go func() { result <- f.Backups.Retry(f.ctx, "data") }()

				synctest.Wait()
				f.BackUpWhatIsDue(f.ctx)

				return <-result
			}

			f.fails(retry(), "injected")

			f.repository.during = nil
			f.do(retry())
			f.do(retry())
			f.hasMade(1, 0)
		},

		"the lock of another host is only an error if it lasts": func(f *fixture) {
			f.declare("data")
			f.repository.during = func() error { return restic.ErrLocked }

			var failing []bool

			for range 6 {
				f.backUpAfter(time.Hour)
				failing = append(failing, f.Backups.Statuses()["data"].Error != "")
			}

			f.equal("the first reported attempt", slices.Index(failing, true), 5)
		},

		"a dump waits for a jail that is starting": func(f *fixture) {
			f.withDump().Ready = false
			f.hasMade(1, time.Hour)
			f.hasMade(2, 10*time.Minute)
		},

		"a missing repository is only an error after the first backup": func(f *fixture) {
			f.declare("data")
			f.repository.unreachable = true
			f.do(errorOf(f.Backups.List(f.ctx, "data")))

			f.repository.exists = true
			f.hasMade(1, 0)
			f.is(errorOf(f.Backups.List(f.ctx, "data")), restic.ErrMissing)
		},
	}.run(t)
}
