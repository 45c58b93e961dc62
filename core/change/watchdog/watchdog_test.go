package watchdog

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/tlspu/keel/core/change/history"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/service/rcd"
	"github.com/tlspu/keel/core/service/restart"
	"github.com/tlspu/keel/test/support/must"
)

func TestBegin_refusesFreeBSDBeforeItChangesAnything(t *testing.T) {
	root := t.TempDir()
	if err := os.MkdirAll(root+rcd.Library, 0o755); err != nil {
		t.Fatal(err)
	}

	tree, err := host.OpenTree(root)
	if err != nil {
		t.Fatal(err)
	}

	t.Cleanup(func() { _ = tree.Close() })

	err = Open(tree, plugin.Env{}, "motd").Begin(t.Context(), Update{})
	if !strings.Contains(fmt.Sprint(err), "needs systemd") {
		t.Errorf("got %v", err)
	}

	if _, err := tree.Lstat(Dir); !host.IsMissing(err) {
		t.Errorf("%s was created: %v", Dir, err)
	}
}

func TestWatchdog_hasOneOutcome(t *testing.T) {
	for _, outcome := range []Phase{Committed, Aborted} {
		f := newFixture(t)
		f.begin(Update{})

		if outcome == Committed {
			must.NoError(t, f.tx.Commit())
		}

		must.NoError(t, f.tx.Abort(t.Context(), "first"))
		must.NoError(t, f.tx.Abort(t.Context(), "second"))

		if f.tx.Commit() == nil || f.tx.cause() == "second" {
			t.Errorf("the outcome %s was decided again", outcome)
		}

		f.expectPhase(outcome)

		must.NoError(t, f.tx.Close(t.Context()))
		f.expectPhase(Idle)
		f.expectFile(f.tx.service().unitPath(), "")
	}
}

func TestSave_isPrivate(t *testing.T) {
	f := newFixture(t)
	must.NoError(t, f.tx.Save(t.Context(), "state", struct{}{}))

	for _, name := range []string{"", "state"} {
		if info, err := os.Stat(f.root + f.tx.path(name)); err != nil || info.Mode()&0o077 != 0 {
			t.Errorf("%s: %v, %v", f.tx.path(name), info, err)
		}
	}
}

func TestCheck_timers(t *testing.T) {
	const short = time.Nanosecond

	for name, tt := range map[string]struct {
		update Update
		event  func(*fixture)
		want   Phase
	}{
		"in time":             {want: Pending},
		"the deadline":        {update: Update{Deadline: short}, want: Aborted},
		"no heartbeat":        {update: Update{UnhealthyTimeout: short}, want: Aborted},
		"an unplanned boot":   {event: (*fixture).boot, want: Aborted},
		"a damaged heartbeat": {event: func(f *fixture) { f.write(heartbeatFile, "{") }, want: Aborted},
		"a damaged update":    {event: func(f *fixture) { f.write(f.tx.path(string(Pending)), "{") }, want: Aborted},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t)
			f.begin(tt.update)

			if tt.event != nil {
				tt.event(f)
			}

			f.expectPhase(tt.want)
		})
	}
}

func TestCheck_aMissedConfirmationIsNoIllness(t *testing.T) {
	f := newFixture(t)
	f.tx.name = Confirm
	f.begin(Update{UnhealthyTimeout: time.Nanosecond})
	f.expectPhase(Aborted)

	if got, want := f.tx.cause(), "keel confirm did not run in time (1ns)"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestHeartbeat_onlyHealthResetsTheTimer(t *testing.T) {
	for _, failure := range []error{nil, errors.New("down")} {
		f := newFixture(t)
		must.NoError(t, f.tx.save(t.Context(), heartbeatFile, heartbeat{Started: 1, Healthy: 1}))
		must.NoError(t, f.tx.Heartbeat(t.Context(), failure))

		var h heartbeat
		must.NoError(t, f.tx.load(heartbeatFile, &h))

		if h.Started != 1 || (h.Healthy > 1) != (failure == nil) {
			t.Errorf("after %v: got %+v", failure, h)
		}

		f.boot()

		if f.tx.Heartbeat(t.Context(), failure) == nil {
			t.Error("a heartbeat hides a boot")
		}
	}
}

func TestReboot_isExcusedOnce(t *testing.T) {
	f := newFixture(t)
	f.begin(Update{UnhealthyTimeout: time.Nanosecond})
	f.onReboot = func() {}

	must.NoError(t, f.tx.Reboot(t.Context()))
	f.expectPhase(Pending)

	f.boot()
	f.expectPhase(Pending)
	f.expectPhase(Pending) // until the checks first pass

	if f.tx.Reboot(t.Context()) == nil {
		t.Error("the update has rebooted twice")
	}

	f.boot()
	f.expectPhase(Aborted)
}

func TestUpdate_showsOnlyTheLogsOfItsOwnUnits(t *testing.T) {
	for _, sensitive := range []bool{false, true} {
		hides := Update{Units: restart.Units{Restart: []string{"a"}}, Sensitive: sensitive}.verifier().Sensitive

		if hides("a.service") != sensitive || !hides("b.service") {
			t.Errorf("sensitive: %t; hides its own %t, another %t", sensitive, hides("a.service"), hides("b.service"))
		}
	}
}

func TestUpdate_includesQuietUnitsButNoLaterJournals(t *testing.T) {
	for _, late := range []bool{false, true} {
		u := Update{Late: late}
		u.include([]*history.Document{{}, {QuietUnits: true, Journals: []string{"/journal"}, Units: restart.Units{Reload: []string{"ssh"}}}})

		if !u.Sensitive || !u.Units.Has("ssh") || (u.Journals == nil) != late {
			t.Errorf("got %+v", u)
		}
	}
}

func TestPhase_unreadableIsNotIdle(t *testing.T) {
	f := newFixture(t)
	f.write(Dir+"/other", "")
	must.NoError(t, os.Symlink(f.tx.name, f.root+f.tx.path("")))

	if phase, err := f.tx.Phase(); err == nil {
		t.Errorf("got %q", phase)
	}
}

func TestAbort_needsNoRoomForItsCause(t *testing.T) {
	f := newFixture(t)
	f.begin(Update{})
	f.write(f.tx.path(causeFile+"/obstacle"), "")

	must.NoError(t, f.tx.Abort(t.Context(), "a test"))
	f.expectPhase(Aborted)
}

func TestWatchdog_leavesNoCopiesBehind(t *testing.T) {
	for _, clean := range []func(*Watchdog) error{(*Watchdog).reset, (*Watchdog).Delete} {
		f := newFixture(t)
		f.change("/etc/a", "new")
		f.write(f.tx.path(checkpointFile), "keys")
		f.expectFile(f.tx.path("undo/content"), "old")

		must.NoError(t, clean(f.tx))

		f.expectFile(f.tx.path("undo/content"), "")
		f.expectFile(f.tx.path(checkpointFile), "")
	}
}

func TestWatchdogs_shareNoFile(t *testing.T) {
	seen := map[string]bool{}

	for _, name := range []string{Apply, Confirm, "apply"} {
		s := service{name: name}

		for _, file := range []string{(&Watchdog{name: name}).path(""), s.unitPath(), s.wantsPath(), s.binaryPath(), s.heartbeatFile()} {
			if seen[file] {
				t.Errorf("%s shares %s", name, file)
			}

			seen[file] = true
		}
	}
}

func TestCheck_judgesNoServiceWhileAPackageIsInstalled(t *testing.T) {
	const transient = "/run/systemd/transient/keel-packages.service"

	f := newFixture(t)
	f.begin(Update{})

	// The checks last passed long ago.
	now := f.tx.systemd().Monotonic()
	must.NoError(t, f.tx.save(t.Context(), heartbeatFile, heartbeat{Started: now, Healthy: 1}))
	must.NoError(t, f.tx.Save(t.Context(), string(Pending), Update{Deadline: time.Hour, UnhealthyTimeout: now - 2}))

	f.write(transient, "")
	f.expectPhase(Pending)

	// The timeout begins at the end of the installation.
	must.NoError(t, os.Remove(f.root+transient))
	f.expectPhase(Pending)

	// The deadline applies all the time.
	f.write(transient, "")
	must.NoError(t, f.tx.Save(t.Context(), string(Pending), Update{UnhealthyTimeout: time.Hour}))
	f.expectPhase(Aborted)
}
