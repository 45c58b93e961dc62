package volume_test

import (
	"bytes"
	"context"
	"errors"
	"maps"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/driver/memory"
	"github.com/tlspu/keel/backends/jail/internal/permission"
	"github.com/tlspu/keel/backends/jail/internal/task"
	"github.com/tlspu/keel/backends/jail/storage/restic"
	"github.com/tlspu/keel/backends/jail/storage/volumefs"
	"github.com/tlspu/keel/backends/jail/volume"
	"github.com/tlspu/keel/backends/jail/volume/metadata"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/host"
)

const pool = "tank"

var errFault = errors.New("injected")

// A fixture is a simulated host with the volumes data and wal, whose content is "first". It has no jail yet.
type fixture struct {
	*testing.T
	*volume.Manager

	ctx        context.Context
	options    volume.Options
	machine    *memory.Simulator
	dir        string // of the records
	jails      *fakeJails
	copies     *fakeCopies
	repository *fakeRepository
	secret     apijail.SecretData
	offset     time.Duration // of the clock
}

func newFixture(t *testing.T) *fixture {
	f := &fixture{
		T:          t,
		ctx:        t.Context(),
		machine:    memory.New(t.TempDir(), time.Now),
		dir:        t.TempDir(),
		jails:      &fakeJails{reserved: map[string]bool{}},
		repository: &fakeRepository{archives: map[string][]byte{}},
	}

	f.copies = &fakeCopies{fixture: f}

	location := t.TempDir()
	f.secret = apijail.SecretData{apijail.RepositoryKey: []byte(location), apijail.PasswordKey: []byte("hunter2")}

	files, err := host.OpenTree(f.dir)
	f.do(err)
	t.Cleanup(func() { _ = files.Close() })

	f.options = volume.Options{
		Driver:         f.machine.Driver(),
		Pool:           pool,
		Node:           "node",
		Files:          files,
		Jails:          f.jails,
		Copies:         f.copies,
		Secrets:        func(string) (apijail.SecretData, error) { return f.secret, nil },
		Allowed:        permission.Policy{BackupPaths: []string{location}},
		OpenRepository: func(restic.Repository) volume.Repository { return f.repository },
		Tasks:          task.NewGroup(),
		KeepSnapshots:  2,
		Done:           func(drift.Result) {},
		Now:            func() time.Time { return time.Now().Add(f.offset) },
	}

	var running sync.WaitGroup
	running.Go(func() { f.options.Tasks.Run(f.ctx) })
	t.Cleanup(running.Wait)

	// A background job is dropped unless the group is running already.
	f.do(f.options.Tasks.Call(f.ctx, func(context.Context) error { return nil }))

	f.restart()
	f.create("data", "first")
	f.create("wal", "first")

	return f
}

// scenarios are tests by name. Each gets its own fixture, and the clock of a synctest bubble.
type scenarios map[string]func(*fixture)

func (s scenarios) run(t *testing.T) {
	for name, test := range s {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { test(newFixture(t)) })
		})
	}
}

// restart replaces the agent by one with the current options.
func (f *fixture) restart() { f.Manager = volume.NewManager(f.options) }

// runFor runs the background loops.
func (f *fixture) runFor(d time.Duration) {
	ctx, cancel := context.WithTimeout(f.ctx, d)
	defer cancel()

	f.Manager.Run(ctx)
	synctest.Wait()
}

func (f *fixture) do(err error) {
	f.Helper()
	f.is(err, nil)
}

func (f *fixture) is(err, want error) {
	f.Helper()

	if !errors.Is(err, want) {
		f.Fatalf("got %v, want %v", err, want)
	}
}

func (f *fixture) fails(err error, want string) {
	f.Helper()

	if err == nil || !strings.Contains(err.Error(), want) {
		f.Fatalf("got %v, want %s", err, want)
	}
}

func (f *fixture) equal(what string, got, want any) {
	f.Helper()

	if diff := cmp.Diff(want, got); diff != "" {
		f.Errorf("%s (-want +got):\n%s", what, diff)
	}
}

func errorOf[T any](_ T, err error) error { return err }

func dataset(name string) string { return volume.Dataset(pool, name) }

func (f *fixture) path(name string) string { return f.options.Driver.Datasets.Path(dataset(name)) }

func (f *fixture) create(name, text string) {
	f.ForgetMetadata(name)
	f.do(f.Admission.Create(f.ctx, plainUse(name), 0, fillNothing))
	f.write(name, text)
}

// lose removes a volume behind the agent's back.
func (f *fixture) lose(name string) { f.do(f.options.Driver.Datasets.Destroy(f.ctx, dataset(name))) }

func (f *fixture) write(name, text string) {
	f.do(os.WriteFile(f.path(name)+"/rows", []byte(text), 0o600))
}

// contentOf returns "" for an empty or missing directory.
func contentOf(dir string) string {
	data, _ := os.ReadFile(dir + "/rows")

	return string(data)
}

func (f *fixture) has(name, text string) {
	f.Helper()
	f.equal("content of "+name, contentOf(f.path(name)), text)
}

// declare makes db the only jail. Each of its volumes keeps its last hourly backup.
func (f *fixture) declare(volumes ...string) *volume.Jail {
	db := volume.Jail{Name: "db", Ready: true, Running: true, Volumes: volumes}
	hourly := apijail.Backup{Secret: "backups", Every: "1h", Keep: apijail.Retention{Last: 1}}

	for _, name := range volumes {
		db.Backups = append(db.Backups, volume.DeclaredBackup{Plan: metadata.Plan{Backup: hourly, Jail: "db", Local: true}, Volume: name, Values: f.secret})
	}

	f.jails.all = []volume.Jail{db}

	return &f.jails.all[0]
}

func (f *fixture) snapshot(name string) string {
	f.Helper()

	taken, err := f.Snapshots.Take(f.ctx, name, time.Minute)
	f.do(err)

	return taken.Name
}

// plant takes a snapshot of data behind the agent's back.
func (f *fixture) plant(snapshot string) {
	f.do(f.options.Driver.Snapshots.Take(f.ctx, snapshot, []string{dataset("data")}, driver.TakeOptions{}))
}

// snapshots returns the names of all that the driver has.
func (f *fixture) snapshots() []string {
	listed, err := f.options.Driver.Snapshots.List(f.ctx)
	f.do(err)

	return slices.Sorted(maps.Keys(listed))
}

func (f *fixture) archive(name string) *bytes.Buffer {
	var archive bytes.Buffer
	f.do(volumefs.Export(f.ctx, f.path(name), &archive))

	return &archive
}

func plainUse(name string) volume.Use {
	return volume.Use{DeclaredBackup: volume.DeclaredBackup{Volume: name}}
}

func fillNothing(string) error { return nil }
