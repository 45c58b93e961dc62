package watchdog

import (
	"context"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path"
	"strings"
	"testing"
	"time"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/test/support/contract"
	"github.com/tlspu/keel/test/support/must"
)

func TestBegin_needsARunningWatchdog(t *testing.T) {
	for name, tt := range map[string]struct {
		unit    contract.SystemdUnit
		noexec  bool
		wantErr bool
	}{
		"it runs":  {},
		"it fails": {unit: contract.SystemdUnit{Fails: 1}, wantErr: true},
		"it exits": {unit: contract.SystemdUnit{Type: "oneshot"}, wantErr: true},
		"noexec":   {noexec: true, wantErr: true},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t)
			f.systemd.Add(t, Unit, tt.unit)
			f.write("/etc/systemd/system/other.service", "")
			f.change("/etc/a", "of the previous update")
			f.write(f.tx.path(rebootDone), "")

			f.tx.run = command.RunnerFunc(func(ctx context.Context, c command.Cmd) ([]byte, error) {
				if tt.noexec && c.Argv[0] == f.tx.service().binaryPath() {
					return nil, fs.ErrPermission
				}

				return f.Run(ctx, c)
			})

			err := f.tx.Begin(t.Context(), Update{Deadline: time.Hour, UnhealthyTimeout: time.Hour})
			if (err != nil) != tt.wantErr {
				t.Fatalf("got %v", err)
			}
			if err != nil {
				return
			}

			f.expectPhase(Pending)
			f.change("/etc/b", "new")

			if _, err := f.tx.tree.Stat(f.tx.service().wantsPath()); err != nil {
				t.Errorf("the watchdog would not start at boot: %v", err)
			}
			if problems := f.rollBack(); problems != "" {
				t.Error(problems)
			}

			f.expectFile("/etc/a", "of the previous update")
		})
	}
}

func TestWatch_restoresOnlyFilesEarlyInABoot(t *testing.T) {
	f := newFixture(t)
	f.begin(Update{})
	f.change("/etc/a", "new")
	f.record(host.UndoRecord{Command: []string{"undo"}})
	f.boot()

	must.NoError(t, f.tx.watch(t.Context(), true, slog.New(slog.DiscardHandler)))
	f.expectFile("/etc/a", "old")
	f.expectPhase(Aborted)

	if len(f.ran) > 0 {
		t.Errorf("ran %q before the system was up", f.ran)
	}

	must.NoError(t, f.tx.watch(t.Context(), false, slog.New(slog.DiscardHandler)))
	f.expectPhase(Reverted)
	f.expectFile(f.tx.service().unitPath(), "")
}

func TestWatch_leavesTheWatchdogOfAnotherUpdate(t *testing.T) {
	f := newFixture(t)
	f.begin(Update{})

	must.NoError(t, Open(f.tx.tree, plugin.Env{Run: f, Now: time.Now}, "other").watch(t.Context(), false, slog.New(slog.DiscardHandler)))
	f.expectPhase(Pending)
}

func TestRunWatchdog_takesOnlyAName(t *testing.T) {
	for _, args := range [][]string{nil, {".."}, {"a/b"}, {"a", "b"}} {
		err := runWatchdog(t.Context(), plugin.Env{Args: args, Root: t.TempDir()}, &watchdogSettings{})

		if !strings.Contains(fmt.Sprint(err), "specify the name") {
			t.Errorf("%q: got %v", args, err)
		}
	}
}

func TestInstall_letsNoUserChangeTheWatchdog(t *testing.T) {
	f := newFixture(t)
	f.begin(Update{})

	s := f.tx.service()
	must.NoError(t, s.install(t.Context()))

	for name, want := range map[string]fs.FileMode{s.binaryPath(): 0o700, s.unitPath(): 0o644, path.Dir(s.wantsPath()): 0o755} {
		if info, err := f.tx.tree.Stat(name); err != nil || info.Mode().Perm() != want {
			t.Errorf("%s: got %v, %v", name, info.Mode(), err)
		}
	}
}

func TestWatch_leavesTheWatchdogOfASimilarName(t *testing.T) {
	f := newFixture(t)
	f.begin(Update{})

	for _, name := range []string{"mot", "otd"} {
		must.NoError(t, Open(f.tx.tree, plugin.Env{Run: f, Now: time.Now}, name).watch(t.Context(), false, slog.New(slog.DiscardHandler)))
		f.expectPhase(Pending)
	}
}

func TestInstall_reloadsUnlessSystemdFollowsTheFile(t *testing.T) {
	for name, tt := range map[string]struct {
		without, with string // the LoadState, by whether the unit's file exists
		want          int
	}{
		"it follows":                 {without: "not-found", with: "loaded"},
		"it remembers an older unit": {without: "loaded", with: "loaded", want: 2},
		"it misses the new file":     {without: "not-found", with: "not-found", want: 1},
		"it does not say":            {want: 2},
	} {
		f := newFixture(t)
		f.write("/etc/systemd/system/other.service", "")
		f.write("/var/lib/keel/other", "")

		reloads := 0

		f.tx.run = command.RunnerFunc(func(_ context.Context, c command.Cmd) ([]byte, error) {
			if strings.Contains(c.String(), "daemon-reload") {
				reloads++
			}

			state := tt.with
			if _, err := f.tx.tree.Stat(f.tx.service().unitPath()); err != nil {
				state = tt.without
			}

			return fmt.Appendf(nil, "Id=-.slice\n\nId=%s\nLoadState=%s\n", Unit, state), nil
		})

		must.NoError(t, f.tx.service().install(t.Context()))
		must.NoError(t, f.tx.service().uninstall(t.Context()))

		if reloads != tt.want {
			t.Errorf("%s: %d reloads, want %d", name, reloads, tt.want)
		}
	}
}

func TestInstall_reusesOnlyAnIntactCopy(t *testing.T) {
	f := newFixture(t)
	f.write("/etc/systemd/system/other.service", "")
	f.write(KeepFile, "")

	s := f.tx.service()
	s.name = Confirm
	f.write(s.binaryPath(), "another version")

	cycle := func() fs.FileInfo {
		must.NoError(t, s.install(t.Context()))

		info, err := os.Stat(f.root + s.binaryPath())
		must.NoError(t, err)
		must.NoError(t, s.uninstall(t.Context()))
		f.expectFile(s.unitPath(), "")

		return info
	}

	self, err := os.Stat("/proc/self/exe")
	must.NoError(t, err)

	if first, second := cycle(), cycle(); first.Size() != self.Size() || first.ModTime() != second.ModTime() {
		t.Errorf("the first copy has %d of %d bytes, and is from %s; the second is from %s", first.Size(), self.Size(), first.ModTime(), second.ModTime())
	}
}
