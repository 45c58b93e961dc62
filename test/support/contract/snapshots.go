package contract

import (
	"context"
	"crypto/rand"
	"errors"
	"io"
	"maps"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/tlspu/keel/backends/jail/driver"
)

// SnapshotHost is a host for testing the snapshots of a jail driver.
type SnapshotHost struct {
	Driver driver.Driver
	Pool   string // such as zroot; the scenarios use the volumes contract-a and contract-b
	Root   string // where the test sees the host's file system; empty: at /
}

// Snapshots runs the contract of driver.Snapshots. Each scenario removes what it has created.
func Snapshots(t *testing.T, h SnapshotHost) {
	type scenario struct {
		name string
		run  func(*snapshotFixture)
	}

	scenarios := []scenario{
		{"what is missing or taken is refused", (*snapshotFixture).refusals},
		{"a restore keeps what it replaces, and all other snapshots", (*snapshotFixture).backAndForth},
		{"a restore whose jails do not stop changes nothing", (*snapshotFixture).notStopped},
		{"volumes leave a snapshot one by one", (*snapshotFixture).partial},
		{"content is added, read and restored", (*snapshotFixture).added},
	}

	for _, s := range scenarios {
		t.Run("snapshot: "+s.name, func(t *testing.T) {
			f := &snapshotFixture{
				jailFixture: jailFixture{T: t, d: h.Driver},
				host:        h,
				first:       h.Pool + "/keel/volumes/contract-a",
				second:      h.Pool + "/keel/volumes/contract-b",
			}

			for _, volume := range f.both() {
				f.do(f.d.Datasets.Create(t.Context(), volume, 32<<20, nil))
			}
			defer f.removeAll()

			s.run(f)
		})
	}
}

type snapshotFixture struct {
	jailFixture

	host   SnapshotHost
	first  string
	second string
}

func (f *snapshotFixture) both() []string { return []string{f.first, f.second} }

// list leaves out the snapshots of other volumes.
func (f *snapshotFixture) list() map[string][]string {
	f.Helper()

	list, err := f.d.Snapshots.List(f.Context())
	f.do(err)

	maps.DeleteFunc(list, func(_ string, volumes []string) bool { return !slices.Contains(f.both(), volumes[0]) })

	return list
}

// removeAll goes by name, so that it also destroys snapshots that others depend on.
func (f *snapshotFixture) removeAll() {
	list := f.list()
	for _, name := range slices.Sorted(maps.Keys(list)) {
		for _, volume := range list[name] {
			f.do(f.d.Snapshots.Destroy(f.Context(), name, volume))
		}
	}

	f.equal("remaining snapshots", f.list(), map[string][]string{})

	for _, volume := range f.both() {
		f.do(f.d.Datasets.Destroy(f.Context(), volume))
	}
}

func (f *snapshotFixture) file(volume string) string {
	return f.host.Root + f.d.Datasets.Path(volume) + "/file"
}

// write changes both volumes, and returns their content.
func (f *snapshotFixture) write() []string {
	f.Helper()

	for _, volume := range f.both() {
		f.do(os.WriteFile(f.file(volume), []byte(rand.Text()), 0o600))
	}

	return f.content()
}

func (f *snapshotFixture) content() (content []string) {
	f.Helper()

	for _, volume := range f.both() {
		data, err := os.ReadFile(f.file(volume))
		f.do(err)

		content = append(content, string(data))
	}

	return content
}

func (f *snapshotFixture) take(name string, volumes ...string) error {
	return f.d.Snapshots.Take(f.Context(), name, volumes, driver.TakeOptions{
		PauseLimit: time.Minute,
		Hold:       func(_ context.Context, capture func([]string) error) error { return capture(nil) },
	})
}

func (f *snapshotFixture) restore(name, keep string, volumes ...string) error {
	return f.d.Snapshots.Restore(f.Context(), driver.Restoration{Snapshot: name, Volumes: volumes, Keep: keep})
}

func (f *snapshotFixture) refusals() {
	f.is(f.take("one", f.first, f.second+"-none"), driver.ErrNotFound)
	f.equal("snapshots", f.list(), map[string][]string{})

	f.do(f.take("one", f.first))
	current := f.write()

	f.is(f.take("one", f.second), driver.ErrExists)
	f.is(f.restore("none", "kept", f.first), driver.ErrNotFound)
	f.is(f.restore("one", "kept", f.both()...), driver.ErrNotFound)
	f.is(f.restore("one", "one", f.first), driver.ErrExists)
	f.is(f.d.Snapshots.Destroy(f.Context(), "one", f.second), driver.ErrNotFound)

	f.equal("content", f.content(), current)
	f.equal("snapshots", f.list(), map[string][]string{"one": {f.first}})
}

func (f *snapshotFixture) backAndForth() {
	one := f.write()
	f.do(f.take("one", f.both()...))

	two := f.write()
	f.do(f.take("two", f.both()...))

	three := f.write()
	f.do(f.restore("one", "three", f.both()...))
	f.equal("content", f.content(), one)

	four := f.write()
	f.do(f.restore("two", "four", f.both()...))
	f.equal("content of a later snapshot", f.content(), two)

	f.do(f.restore("three", "five", f.both()...))
	f.equal("content that was replaced", f.content(), three)

	for _, volume := range f.both() {
		f.do(f.d.Snapshots.Destroy(f.Context(), "one", volume))
	}

	f.do(f.restore("four", "six", f.both()...))
	f.equal("content after its origin was destroyed", f.content(), four)

	f.do(f.d.Snapshots.Recover(f.Context()))
	restored := f.datasets()[f.first]
	f.equal("volume", restored, driver.Dataset{Quota: 32 << 20, Encrypted: restored.Encrypted})
	f.equal("snapshots", slices.Sorted(maps.Keys(f.list())), []string{"five", "four", "six", "three", "two"})
}

func (f *snapshotFixture) notStopped() {
	f.do(f.take("one", f.both()...))
	current := f.write()

	err := f.d.Snapshots.Restore(f.Context(), driver.Restoration{
		Snapshot: "one",
		Volumes:  f.both(),
		Keep:     "kept",
		Unmount:  func(context.Context) error { return io.ErrNoProgress },
	})
	f.is(err, io.ErrNoProgress)

	f.do(f.d.Snapshots.Recover(f.Context()))
	f.equal("content", f.content(), current)
	f.equal("snapshots", f.list(), map[string][]string{"one": f.both()})
}

func (f *snapshotFixture) partial() {
	one := f.write()
	f.do(f.take("one", f.both()...))
	f.do(f.d.Snapshots.Destroy(f.Context(), "one", f.first))

	// What a jail writes until it stops is kept too.
	var last []string

	f.do(f.d.Snapshots.Restore(f.Context(), driver.Restoration{
		Snapshot: "one",
		Volumes:  []string{f.second},
		Keep:     "kept",
		Unmount: func(context.Context) error {
			last = f.write()
			return nil
		},
	}))

	f.equal("content", f.content(), []string{last[0], one[1]})
	f.equal("snapshots", f.list(), map[string][]string{"one": {f.second}, "kept": {f.second}})

	f.do(f.restore("kept", "undone", f.second))
	f.equal("content", f.content(), last)
}

func (f *snapshotFixture) added() {
	current := f.write()

	for _, result := range []error{io.ErrUnexpectedEOF, nil} {
		f.equal("snapshots", f.list(), map[string][]string{})

		err := f.d.Snapshots.Add(f.Context(), "added", f.first, func(dir string) error {
			return errors.Join(os.WriteFile(dir+"/file", []byte("foreign"), 0o600), result)
		})
		f.is(err, result)
	}

	f.equal("content", f.content(), current)

	f.do(f.restore("added", "kept", f.first))
	f.equal("content", f.content(), []string{"foreign", current[1]})

	f.do(f.d.Snapshots.Read(f.Context(), "kept", f.first, func(dir string) error {
		data, err := os.ReadFile(dir + "/file")
		f.equal("content of the snapshot", string(data), current[0])

		return err
	}))

	f.is(f.d.Snapshots.Read(f.Context(), "kept", f.second, nil), driver.ErrNotFound)
}
