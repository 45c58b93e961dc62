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
			b := &snapshotFixture{
				jailFixture: jailFixture{T: t, d: h.Driver},
				host:        h,
				first:       h.Pool + "/keel/volumes/contract-a",
				second:      h.Pool + "/keel/volumes/contract-b",
			}

			for _, volume := range b.both() {
				b.do(b.d.Datasets.Create(t.Context(), volume, 32<<20, nil))
			}
			defer b.removeAll()

			s.run(b)
		})
	}
}

type snapshotFixture struct {
	jailFixture

	host   SnapshotHost
	first  string
	second string
}

func (b *snapshotFixture) both() []string { return []string{b.first, b.second} }

// list leaves out the snapshots of other volumes.
func (b *snapshotFixture) list() map[string][]string {
	b.Helper()

	list, err := b.d.Snapshots.List(b.Context())
	b.do(err)

	maps.DeleteFunc(list, func(_ string, volumes []string) bool { return !slices.Contains(b.both(), volumes[0]) })

	return list
}

// removeAll goes by name, so that it also destroys snapshots that others depend on.
func (b *snapshotFixture) removeAll() {
	list := b.list()
	for _, name := range slices.Sorted(maps.Keys(list)) {
		for _, volume := range list[name] {
			b.do(b.d.Snapshots.Destroy(b.Context(), name, volume))
		}
	}

	b.equal("remaining snapshots", b.list(), map[string][]string{})

	for _, volume := range b.both() {
		b.do(b.d.Datasets.Destroy(b.Context(), volume))
	}
}

func (b *snapshotFixture) file(volume string) string {
	return b.host.Root + b.d.Datasets.Path(volume) + "/file"
}

// write changes both volumes, and returns their content.
func (b *snapshotFixture) write() []string {
	b.Helper()

	for _, volume := range b.both() {
		b.do(os.WriteFile(b.file(volume), []byte(rand.Text()), 0o600))
	}

	return b.content()
}

func (b *snapshotFixture) content() (content []string) {
	b.Helper()

	for _, volume := range b.both() {
		data, err := os.ReadFile(b.file(volume))
		b.do(err)

		content = append(content, string(data))
	}

	return content
}

func (b *snapshotFixture) take(name string, volumes ...string) error {
	return b.d.Snapshots.Take(b.Context(), name, volumes, driver.TakeOptions{
		PauseLimit: time.Minute,
		Hold:       func(_ context.Context, capture func([]string) error) error { return capture(nil) },
	})
}

func (b *snapshotFixture) restore(name, keep string, volumes ...string) error {
	return b.d.Snapshots.Restore(b.Context(), driver.Restoration{Snapshot: name, Volumes: volumes, Keep: keep})
}

func (b *snapshotFixture) refusals() {
	b.is(b.take("one", b.first, b.second+"-none"), driver.ErrNotFound)
	b.equal("snapshots", b.list(), map[string][]string{})

	b.do(b.take("one", b.first))
	current := b.write()

	b.is(b.take("one", b.second), driver.ErrExists)
	b.is(b.restore("none", "kept", b.first), driver.ErrNotFound)
	b.is(b.restore("one", "kept", b.both()...), driver.ErrNotFound)
	b.is(b.restore("one", "one", b.first), driver.ErrExists)
	b.is(b.d.Snapshots.Destroy(b.Context(), "one", b.second), driver.ErrNotFound)

	b.equal("content", b.content(), current)
	b.equal("snapshots", b.list(), map[string][]string{"one": {b.first}})
}

func (b *snapshotFixture) backAndForth() {
	one := b.write()
	b.do(b.take("one", b.both()...))

	two := b.write()
	b.do(b.take("two", b.both()...))

	three := b.write()
	b.do(b.restore("one", "three", b.both()...))
	b.equal("content", b.content(), one)

	four := b.write()
	b.do(b.restore("two", "four", b.both()...))
	b.equal("content of a later snapshot", b.content(), two)

	b.do(b.restore("three", "five", b.both()...))
	b.equal("content that was replaced", b.content(), three)

	for _, volume := range b.both() {
		b.do(b.d.Snapshots.Destroy(b.Context(), "one", volume))
	}

	b.do(b.restore("four", "six", b.both()...))
	b.equal("content after its origin was destroyed", b.content(), four)

	b.do(b.d.Snapshots.Recover(b.Context()))
	restored := b.datasets()[b.first]
	b.equal("volume", restored, driver.Dataset{Quota: 32 << 20, Encrypted: restored.Encrypted})
	b.equal("snapshots", slices.Sorted(maps.Keys(b.list())), []string{"five", "four", "six", "three", "two"})
}

func (b *snapshotFixture) notStopped() {
	b.do(b.take("one", b.both()...))
	current := b.write()

	err := b.d.Snapshots.Restore(b.Context(), driver.Restoration{
		Snapshot: "one",
		Volumes:  b.both(),
		Keep:     "kept",
		Unmount:  func(context.Context) error { return io.ErrNoProgress },
	})
	b.is(err, io.ErrNoProgress)

	b.do(b.d.Snapshots.Recover(b.Context()))
	b.equal("content", b.content(), current)
	b.equal("snapshots", b.list(), map[string][]string{"one": b.both()})
}

func (b *snapshotFixture) partial() {
	one := b.write()
	b.do(b.take("one", b.both()...))
	b.do(b.d.Snapshots.Destroy(b.Context(), "one", b.first))

	// What a jail writes until it stops is kept too.
	var last []string

	b.do(b.d.Snapshots.Restore(b.Context(), driver.Restoration{
		Snapshot: "one",
		Volumes:  []string{b.second},
		Keep:     "kept",
		Unmount: func(context.Context) error {
			last = b.write()
			return nil
		},
	}))

	b.equal("content", b.content(), []string{last[0], one[1]})
	b.equal("snapshots", b.list(), map[string][]string{"one": {b.second}, "kept": {b.second}})

	b.do(b.restore("kept", "undone", b.second))
	b.equal("content", b.content(), last)
}

func (b *snapshotFixture) added() {
	current := b.write()

	for _, result := range []error{io.ErrUnexpectedEOF, nil} {
		b.equal("snapshots", b.list(), map[string][]string{})

		err := b.d.Snapshots.Add(b.Context(), "added", b.first, func(dir string) error {
			return errors.Join(os.WriteFile(dir+"/file", []byte("foreign"), 0o600), result)
		})
		b.is(err, result)
	}

	b.equal("content", b.content(), current)

	b.do(b.restore("added", "kept", b.first))
	b.equal("content", b.content(), []string{"foreign", current[1]})

	b.do(b.d.Snapshots.Read(b.Context(), "kept", b.first, func(dir string) error {
		data, err := os.ReadFile(dir + "/file")
		b.equal("content of the snapshot", string(data), current[0])

		return err
	}))

	b.is(b.d.Snapshots.Read(b.Context(), "kept", b.second, nil), driver.ErrNotFound)
}
