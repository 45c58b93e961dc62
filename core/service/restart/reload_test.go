package restart_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/service/restart"
	"github.com/tlspu/keel/test/support/recorded"
)

// loadedAt is the output of systemctl 252 for the time when units were last read.
func loadedAt(at string) recorded.Exchange {
	return manager("Version=252.39-1~deb12u2\nUnitsLoadTimestampMonotonic=" + at + "\n")
}

func manager(response string) recorded.Exchange {
	return recorded.Exchange{Cmd: command.Cmd{Argv: []string{"systemctl", "show", "-p", "Version,UnitsLoadTimestampMonotonic"}}, Stdout: response}
}

func TestVerify_reload(t *testing.T) {
	const old = "Version=247\n"
	tests := []struct {
		name    string
		loaded  string
		script  []recorded.Exchange
		wantErr string
	}{
		{"proven", "3", []recorded.Exchange{loadedAt("3"), do("daemon-reload"), loadedAt("7")}, ""},
		{"another read them since", "3", []recorded.Exchange{loadedAt("7")}, ""},
		{"the machine booted since", "3", []recorded.Exchange{loadedAt("0")}, ""},
		{"nobody knows whether another did", "", []recorded.Exchange{loadedAt("7"), do("daemon-reload"), loadedAt("9")}, ""},
		{"a systemd without that property", "", []recorded.Exchange{manager(old), do("daemon-reload"), manager(old)}, ""},
		{"it did not read them", "3", []recorded.Exchange{loadedAt("3"), do("daemon-reload"), loadedAt("3")}, "exited with 0 but had no effect"},
		{"in a chroot", "3", []recorded.Exchange{manager("")}, "use exec mode nsenter"},
		{"it is refused", "3", []recorded.Exchange{loadedAt("3"), fails(do("daemon-reload"), exit(1, "Access denied\n"))}, "Access denied"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			machine := &recorded.Runner{Script: tt.script}
			j := &memory{open: true, rec: restart.Record{Phase: restart.Restarting, Units: map[string]string{}, Reload: true, Loaded: tt.loaded}}
			_, err := verify(t.Context(), t, machine, j)
			if left := machine.Left(); left != nil {
				t.Error(left)
			}
			if (err != nil) != (tt.wantErr != "") || err != nil && !strings.Contains(err.Error(), tt.wantErr) {
				t.Errorf("got %v, want an error that holds %q", err, tt.wantErr)
			}
			if j.open != (err != nil) || j.rec.Reload != (err != nil) {
				t.Errorf("journal %+v, open %t, beside error %v", j.rec, j.open, err)
			}
		})
	}
}

// boot makes the machine look booted with systemd, see sd_booted(3).
func (f *fixture) boot(t *testing.T) {
	t.Helper()
	if err := os.MkdirAll(filepath.Join(f.Env.Root, "run/systemd/system"), 0o755); err != nil {
		t.Fatal(err)
	}
}

// TestAfter_unitFile: a change of a file that systemd reads requires a daemon-reload.
func TestAfter_unitFile(t *testing.T) {
	for path, want := range map[string]bool{
		"/etc/systemd/system/a.service":                        true,
		"/etc/systemd/system/a.service.d/10.conf":              true,
		"/etc/systemd/system.conf":                             true,
		"/etc/systemd/system.conf.d/10.conf":                   true,
		"/etc/systemd/system-generators/g":                     true,
		"/usr/lib/systemd/system/a.service":                    true,
		"/usr/local/lib/systemd/system/a.service":              true,
		"/lib/systemd/system/a.timer":                          true,
		"/run/systemd/system/a.service":                        true,
		"/run/systemd/system.control/a.service.d/50-Nice.conf": true,
		"/etc/../etc/systemd/system/a.service":                 true,
		"/units/a.service":                                     true, // a symlink to /etc/systemd/system
		"/units/new.service.d/10.conf":                         true,
		"/etc/systemd/journald.conf":                           false,
		"/etc/systemd/system-preset/50.preset":                 false,
		"/etc/systemd/systems/a.service":                       false,
		"/etc/a.conf":                                          false,
		"/opt/etc/systemd/system/a.service":                    false,
	} {
		t.Run(path, func(t *testing.T) {
			f := newFixture(t)
			f.boot(t)
			if err := os.MkdirAll(filepath.Join(f.Env.Root, "etc/systemd/system"), 0o755); err != nil {
				t.Fatal(err)
			}
			if err := os.Symlink("etc/systemd/system", filepath.Join(f.Env.Root, "units")); err != nil {
				t.Fatal(err)
			}
			for range 2 {
				target := after(f.pending(f.Systemd), change{&f.value, f.write}, restart.Units{}, []string{path})
				if res := drift.Ensure(t.Context(), target, drift.Options{}); res.Err != nil {
					t.Fatal(res.Err)
				}
			}
			if got := len(f.Systemd.Log(t)) == 1; got != want {
				t.Errorf("one daemon-reload: %t, want %t", got, want)
			}
			if _, open, err := f.journal.Load(t.Context()); err != nil || open {
				t.Errorf("journal open: %t, %v", open, err)
			}
		})
	}
}

// TestAfter_withoutSystemd: where systemd does not run, there is no reload, a note reports it,
// and a pending reload is dropped.
func TestAfter_withoutSystemd(t *testing.T) {
	for _, phase := range []string{"", restart.Ensuring, restart.Restarting} {
		f := newFixture(t)
		if phase != "" {
			if err := f.journal.Save(t.Context(), restart.Record{Phase: phase, Reload: true}); err != nil {
				t.Fatal(err)
			}
		}
		target := after(f.pending(nil), change{&f.value, f.write}, restart.Units{}, []string{"/etc/systemd/system/a.service"})
		if res := drift.Ensure(t.Context(), target, drift.Options{}); res.Err != nil || !res.Changed {
			t.Errorf("phase %q: changed %t, error %v", phase, res.Changed, res.Err)
		}
		if len(f.notes) != 1 || !strings.Contains(f.notes[0], "skipped daemon-reload because systemd is not running on this root") {
			t.Errorf("phase %q: notes %q", phase, f.notes)
		}
		if _, open, err := f.journal.Load(t.Context()); err != nil || open {
			t.Errorf("phase %q: journal open: %t, %v", phase, open, err)
		}
	}
}

// TestAfter_reloadOutlivesItsPath: the reload stays pending, and shows as drift, when
// the file is no longer managed. The same holds for a leftover record.
func TestAfter_reloadOutlivesItsPath(t *testing.T) {
	for name, target := range map[string]func(*fixture) drift.Planner{
		"other path": func(s *fixture) drift.Planner {
			return after(s.pending(s.Systemd), change{&s.value, s.write}, restart.Units{}, []string{"/etc/a.conf"})
		},
		"leftover": func(s *fixture) drift.Planner { return s.pending(s.Systemd).Leftover("gone") },
	} {
		s := newFixture(t)
		s.boot(t)
		s.value = "new"
		if err := s.journal.Save(t.Context(), restart.Record{Phase: restart.Restarting, Reload: true, Loaded: "0"}); err != nil {
			t.Fatal(err)
		}
		f, _ := drift.Check(t.Context(), target(s)).Before.At(drift.Path{restart.Field})
		if diff := cmp.Diff(any([]string{"daemon-reload"}), f.Observed); diff != "" {
			t.Errorf("%s (-want +got):\n%s", name, diff)
		}
		if res := drift.Ensure(t.Context(), target(s), drift.Options{}); res.Err != nil {
			t.Errorf("%s: %v", name, res.Err)
		}
		s.Restarts(t, "daemon-reload")
	}
}
