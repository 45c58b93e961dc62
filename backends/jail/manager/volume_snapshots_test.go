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

func (l *live) applyWith(name string, edit func(*apijail.Spec)) {
	l.Helper()

	result, err := l.manager.Apply(l.Context(), spec(name, edit), false)
	l.do(errors.Join(err, result.Err))
}

func (l *live) snapshot(volume string) jailapi.Taken {
	l.Helper()

	taken, err := l.manager.Volumes.Snapshots.Take(l.Context(), volume, time.Minute)
	l.do(err)

	return taken
}

func (f *fixture) snapshotNames(volume string) (names []string) {
	f.Helper()

	snapshots, err := f.manager.Volumes.Snapshots.List(f.Context(), volume)
	f.do(err)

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

func (f *fixture) content(volumes ...string) (texts []string) {
	for _, name := range volumes {
		texts = append(texts, contentOf(f.machine, volume.Dataset(pool, name)))
	}

	return texts
}

// writeTo changes volumes, and returns their content.
func (f *fixture) writeTo(volumes ...string) []string {
	for _, volume := range volumes {
		f.do(setContent(f.machine, pool+"/keel/volumes/"+volume, rand.Text()))
	}

	return f.content(volumes...)
}

func (f *fixture) is(err, want error) {
	f.Helper()

	if !errors.Is(err, want) {
		f.Errorf("got %v, want %v", err, want)
	}
}

func TestRestoreVolume_restoresWhatWasCapturedTogether(t *testing.T) {
	runLive(t, func(l *live) {
		l.applyWith("db", withVolumes("data", "wal"))
		l.applyWith("archiver", withVolumes("wal"))
		l.applyWith("stopped", withVolumes("wal"))
		l.applyWith("web", withVolumes("pages"))

		_, err := l.manager.Stop(l.Context(), "stopped")
		l.do(err)

		good := l.writeTo("data", "wal")
		taken := l.snapshot("data")
		l.equal("volumes", taken.Volumes, []string{"data", "wal"})

		damaged := l.writeTo("data", "wal")
		web := l.statusOf("web").PID

		restored, err := l.manager.Volumes.Snapshots.Restore(l.Context(), "wal", taken.Name, false)
		l.do(err)
		l.equal("content", l.content("data", "wal"), good)
		l.equal("PID of another jail", l.statusOf("web").PID, web)
		l.running("db", true)
		l.running("archiver", true)
		l.running("stopped", false)

		_, err = l.manager.Volumes.Snapshots.Restore(l.Context(), "data", restored.Kept, true)
		l.do(err)
		l.equal("content", l.content("data", "wal"), []string{damaged[0], good[1]})
	})
}

func TestRestoreVolume_aFailureStartsTheJailAgain(t *testing.T) {
	runLive(t, func(l *live) {
		l.applyWith("db", withVolumes("data"))
		taken := l.snapshot("data")
		current := l.writeTo("data")

		l.do(l.machine.MarkBusy(l.Context(), pool+"/keel/volumes/data", true))

		_, err := l.manager.Volumes.Snapshots.Restore(l.Context(), "data", taken.Name, false)
		l.is(err, driver.ErrBusy)
		l.equal("content", l.content("data"), current)
		l.running("db", true)
	})
}

func TestRestoreVolume_keepsEverythingElseOffTheVolume(t *testing.T) {
	runLive(t, func(l *live) {
		l.applyWith("db", withVolumes("data"))
		taken := l.snapshot("data")

		l.delay("restore", "")
		l.begin(func() {
			_, err := l.manager.Volumes.Snapshots.Restore(l.Context(), "data", taken.Name, false)
			l.is(err, nil)
		})
		l.elapse(5 * time.Second)

		l.applyWith("late", withVolumes("data"))
		_, err := l.manager.Restart(l.Context(), "db")
		l.do(err)

		l.elapse(10 * time.Second)
		l.running("db", false)
		l.running("late", false)
		l.equal("message", l.statusOf("db").Message, "a volume is being restored or read")

		_, err = l.manager.Volumes.Snapshots.Take(l.Context(), "data", time.Second)
		l.is(err, driver.ErrBusy)

		_, err = l.manager.Volumes.Snapshots.Delete(l.Context(), "data", taken.Name)
		l.is(err, driver.ErrBusy)

		l.elapse(slow)
		l.running("db", true)
		l.running("late", true)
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

	prepare := func(f *fixture) {
		f.wrap = func(d *driver.Driver) { d.Jails = pausedJails{d.Jails, &paused} }
	}

	runLiveAfter(t, prepare, func(l *live) {
		l.applyWith("db", func(s *apijail.Spec) {
			withVolumes("data")(s)

			check := &apijail.ExecAction{Command: []string{"/bin/true"}}
			s.LivenessProbe = &apijail.Probe{Exec: check, PeriodSeconds: 1, FailureThreshold: 1}
			s.ReadinessProbe = s.LivenessProbe
		})
		l.elapse(2500 * time.Millisecond)

		l.machine.InjectFaults(func(op, _ string) memory.Fault {
			if op != "take snapshot" {
				return memory.Fault{}
			}

			paused.Store(true)

			return memory.Fault{Delay: slow}
		})

		l.begin(func() { l.equal("pause", l.snapshot("data").PauseSeconds, slow.Seconds()) })
		l.elapse(slow - time.Millisecond)
		l.equal("ready", l.statusOf("db").Ready, true)

		paused.Store(false)
		l.elapse(time.Minute)
		l.equal("restarts", l.statusOf("db").Restarts, 0)
	})
}

func TestSnapshots_retention(t *testing.T) {
	runLive(t, func(l *live) {
		l.applyWith("db", withVolumes("data", "wal"))
		l.applyWith("web", withVolumes("pages"))

		other := l.snapshot("pages").Name

		var manual []string
		for range volume.DefaultKeepSnapshots + 2 {
			manual = append(manual, l.snapshot("data").Name)
		}

		l.equal("snapshots", l.snapshotNames("wal"), manual)

		// Restores displace neither their source nor what earlier ones have replaced.
		var kept []string
		for range volume.DefaultKeepSnapshots + 1 {
			restored, err := l.manager.Volumes.Snapshots.Restore(l.Context(), "data", manual[0], false)
			l.do(err)

			kept = append(kept, restored.Kept)
		}

		l.equal("snapshots", l.snapshotNames("data"), append(manual, kept...))
		l.equal("snapshots of another volume", l.snapshotNames("pages"), []string{other})
	})
}

func TestSnapshots_areNewerThanAllOthersAfterTheClockWentBack(t *testing.T) {
	prepare := func(f *fixture) {
		volumes := []string{pool + "/keel/volumes/old"}

		for _, name := range []string{"20990101-000000-manual", "20000101-000000-transfer", "foreign"} {
			f.do(f.machine.Driver().Snapshots.Take(f.Context(), name, volumes, driver.TakeOptions{}))
		}
	}

	runLiveAfter(t, prepare, func(l *live) {
		l.elapse(time.Second)

		listed, err := l.machine.Driver().Snapshots.List(l.Context())
		l.do(err)
		l.equal("snapshots after the interrupted transfer was removed", len(listed), 2)

		l.equal("name", l.snapshot("old").Name, "20990101-000001-manual")
	})
}

func TestDeleteVolume_takesItsSnapshotsAlong(t *testing.T) {
	runLive(t, func(l *live) {
		l.applyWith("db", withVolumes("data", "wal"))
		taken := l.snapshot("data")

		l.is(l.manager.Volumes.Catalog.Delete(l.Context(), "data"), driver.ErrBusy)
		l.equal("snapshots", l.snapshotNames("data"), []string{taken.Name})

		_, err := l.manager.Delete(l.Context(), "db")
		l.do(err)
		l.elapse(time.Minute)
		l.do(l.manager.Volumes.Catalog.Delete(l.Context(), "data"))

		_, err = l.manager.Volumes.Snapshots.List(l.Context(), "data")
		l.is(err, driver.ErrNotFound)
		l.equal("snapshots of the other volume", l.snapshotNames("wal"), []string{taken.Name})

		_, err = l.manager.Volumes.Snapshots.Restore(l.Context(), "wal", "../x", false)
		if err == nil || !strings.Contains(err.Error(), "keel volume snapshots wal") {
			l.Errorf("got %v", err)
		}
	})
}
