package manager_test

import (
	"context"
	"crypto/rand"
	"errors"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/driver/memory"
	"github.com/tlspu/keel/backends/jail/volume"
	"github.com/tlspu/keel/core/command"
)

// withVolumes declares volumes in place of the usual one.
func withVolumes(names ...string) func(*apijail.Spec) {
	return func(s *apijail.Spec) {
		assigned(s)
		s.Volumes = nil

		for _, name := range names {
			s.Volumes = append(s.Volumes, apijail.Volume{Name: name, MountPath: "/" + name})
		}
	}
}

func (b *live) applyWith(name string, edit func(*apijail.Spec)) {
	b.Helper()

	result, err := b.manager.Apply(b.Context(), spec(name, edit), false)
	b.do(errors.Join(err, result.Err))
}

func (b *live) snapshot(volume string) jailapi.Taken {
	b.Helper()

	taken, err := b.manager.Volumes.Snapshots.Take(b.Context(), volume, time.Minute)
	b.do(err)

	return taken
}

func (b *fixture) snapshotNames(volume string) (names []string) {
	b.Helper()

	snapshots, err := b.manager.Volumes.Snapshots.List(b.Context(), volume)
	b.do(err)

	for _, snapshot := range snapshots {
		names = append(names, snapshot.Name)
	}

	return names
}

// contentOf returns what setContent has written to a dataset, or "".
func contentOf(machine *memory.Simulator, dataset string) string {
	data, _ := os.ReadFile(machine.Driver().Datasets.Path(dataset) + "/rows")

	return string(data)
}

func setContent(machine *memory.Simulator, dataset, text string) error {
	return os.WriteFile(machine.Driver().Datasets.Path(dataset)+"/rows", []byte(text), 0o600)
}

func (b *fixture) content(volumes ...string) (texts []string) {
	for _, name := range volumes {
		texts = append(texts, contentOf(b.machine, volume.Dataset(pool, name)))
	}

	return texts
}

// writeTo changes volumes, and returns their content.
func (b *fixture) writeTo(volumes ...string) []string {
	for _, volume := range volumes {
		b.do(setContent(b.machine, pool+"/keel/volumes/"+volume, rand.Text()))
	}

	return b.content(volumes...)
}

func (b *fixture) is(err, want error) {
	b.Helper()

	if !errors.Is(err, want) {
		b.Errorf("got %v, want %v", err, want)
	}
}

func TestRestoreVolume_restoresWhatWasCapturedTogether(t *testing.T) {
	runLive(t, func(b *live) {
		b.applyWith("db", withVolumes("data", "wal"))
		b.applyWith("archiver", withVolumes("wal"))
		b.applyWith("stopped", withVolumes("wal"))
		b.applyWith("web", withVolumes("pages"))

		_, err := b.manager.Stop(b.Context(), "stopped")
		b.do(err)

		good := b.writeTo("data", "wal")
		taken := b.snapshot("data")
		b.equal("volumes", taken.Volumes, []string{"data", "wal"})

		damaged := b.writeTo("data", "wal")
		web := b.statusOf("web").PID

		restored, err := b.manager.Volumes.Snapshots.Restore(b.Context(), "wal", taken.Name, false)
		b.do(err)
		b.equal("content", b.content("data", "wal"), good)
		b.equal("PID of another jail", b.statusOf("web").PID, web)
		b.running("db", true)
		b.running("archiver", true)
		b.running("stopped", false)

		_, err = b.manager.Volumes.Snapshots.Restore(b.Context(), "data", restored.Kept, true)
		b.do(err)
		b.equal("content", b.content("data", "wal"), []string{damaged[0], good[1]})
	})
}

func TestRestoreVolume_aFailureStartsTheJailAgain(t *testing.T) {
	runLive(t, func(b *live) {
		b.applyWith("db", withVolumes("data"))
		taken := b.snapshot("data")
		current := b.writeTo("data")

		b.do(b.machine.MarkBusy(b.Context(), pool+"/keel/volumes/data", true))

		_, err := b.manager.Volumes.Snapshots.Restore(b.Context(), "data", taken.Name, false)
		b.is(err, driver.ErrBusy)
		b.equal("content", b.content("data"), current)
		b.running("db", true)
	})
}

func TestRestoreVolume_keepsEverythingElseOffTheVolume(t *testing.T) {
	runLive(t, func(b *live) {
		b.applyWith("db", withVolumes("data"))
		taken := b.snapshot("data")

		b.delay("restore", "")
		b.begin(func() {
			_, err := b.manager.Volumes.Snapshots.Restore(b.Context(), "data", taken.Name, false)
			b.is(err, nil)
		})
		b.elapse(5 * time.Second)

		b.applyWith("late", withVolumes("data"))
		_, err := b.manager.Restart(b.Context(), "db")
		b.do(err)

		b.elapse(10 * time.Second)
		b.running("db", false)
		b.running("late", false)
		b.equal("message", b.statusOf("db").Message, "a volume is being restored or read")

		_, err = b.manager.Volumes.Snapshots.Take(b.Context(), "data", time.Second)
		b.is(err, driver.ErrBusy)

		_, err = b.manager.Volumes.Snapshots.Delete(b.Context(), "data", taken.Name)
		b.is(err, driver.ErrBusy)

		b.elapse(slow)
		b.running("db", true)
		b.running("late", true)
	})
}

// pausedJails fails every command while paused is set.
type pausedJails struct {
	driver.Jails

	paused *atomic.Bool
}

func (j pausedJails) Exec(context.Context, string, driver.Command, command.Streams) (int, error) {
	if j.paused.Load() {
		return 0, errors.New("cannot exec in a paused container")
	}

	return 0, nil
}

func TestTakeSnapshot_probesWaitDuringThePause(t *testing.T) {
	var paused atomic.Bool

	prepare := func(b *fixture) {
		b.wrap = func(d *driver.Driver) { d.Jails = pausedJails{d.Jails, &paused} }
	}

	runLiveAfter(t, prepare, func(b *live) {
		b.applyWith("db", func(s *apijail.Spec) {
			withVolumes("data")(s)

			check := &apijail.ExecAction{Command: []string{"/bin/true"}}
			s.LivenessProbe = &apijail.Probe{Exec: check, PeriodSeconds: 1, FailureThreshold: 1}
			s.ReadinessProbe = s.LivenessProbe
		})
		b.elapse(2500 * time.Millisecond)

		b.machine.InjectFaults(func(op, _ string) memory.Fault {
			if op != "take snapshot" {
				return memory.Fault{}
			}

			paused.Store(true)

			return memory.Fault{Delay: slow}
		})

		b.begin(func() { b.equal("pause", b.snapshot("data").PauseSeconds, slow.Seconds()) })
		b.elapse(slow - time.Millisecond)
		b.equal("ready", b.statusOf("db").Ready, true)

		paused.Store(false)
		b.elapse(time.Minute)
		b.equal("restarts", b.statusOf("db").Restarts, 0)
	})
}

func TestSnapshots_retention(t *testing.T) {
	runLive(t, func(b *live) {
		b.applyWith("db", withVolumes("data", "wal"))
		b.applyWith("web", withVolumes("pages"))

		other := b.snapshot("pages").Name

		var manual []string
		for range volume.DefaultKeepSnapshots + 2 {
			manual = append(manual, b.snapshot("data").Name)
		}

		b.equal("snapshots", b.snapshotNames("wal"), manual)

		// Restores displace neither their source nor what earlier ones have replaced.
		var kept []string
		for range volume.DefaultKeepSnapshots + 1 {
			restored, err := b.manager.Volumes.Snapshots.Restore(b.Context(), "data", manual[0], false)
			b.do(err)

			kept = append(kept, restored.Kept)
		}

		b.equal("snapshots", b.snapshotNames("data"), append(manual, kept...))
		b.equal("snapshots of another volume", b.snapshotNames("pages"), []string{other})
	})
}

func TestSnapshots_areNewerThanAllOthersAfterTheClockWentBack(t *testing.T) {
	prepare := func(b *fixture) {
		volumes := []string{pool + "/keel/volumes/old"}

		for _, name := range []string{"20990101-000000-manual", "20000101-000000-transfer", "foreign"} {
			b.do(b.machine.Driver().Snapshots.Take(b.Context(), name, volumes, driver.TakeOptions{}))
		}
	}

	runLiveAfter(t, prepare, func(b *live) {
		b.elapse(time.Second)

		listed, err := b.machine.Driver().Snapshots.List(b.Context())
		b.do(err)
		b.equal("snapshots after the interrupted transfer was removed", len(listed), 2)

		b.equal("name", b.snapshot("old").Name, "20990101-000001-manual")
	})
}

func TestDeleteVolume_takesItsSnapshotsAlong(t *testing.T) {
	runLive(t, func(b *live) {
		b.applyWith("db", withVolumes("data", "wal"))
		taken := b.snapshot("data")

		b.is(b.manager.Volumes.Catalog.Delete(b.Context(), "data"), driver.ErrBusy)
		b.equal("snapshots", b.snapshotNames("data"), []string{taken.Name})

		_, err := b.manager.Delete(b.Context(), "db")
		b.do(err)
		b.elapse(time.Minute)
		b.do(b.manager.Volumes.Catalog.Delete(b.Context(), "data"))

		_, err = b.manager.Volumes.Snapshots.List(b.Context(), "data")
		b.is(err, driver.ErrNotFound)
		b.equal("snapshots of the other volume", b.snapshotNames("wal"), []string{taken.Name})

		_, err = b.manager.Volumes.Snapshots.Restore(b.Context(), "wal", "../x", false)
		if err == nil || !strings.Contains(err.Error(), "keel volume snapshots wal") {
			b.Errorf("got %v", err)
		}
	})
}
