package restart_test

import (
	"context"
	"fmt"
	"io/fs"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/google/go-cmp/cmp"

	"github.com/tlspu/keel/core/service/restart"
	"github.com/tlspu/keel/test/support/recorded"
)

func TestVerify(t *testing.T) {
	overdue := fmt.Errorf("run systemctl: timed out after 1m30s: %w", context.DeadlineExceeded)
	reload := record(restart.Restarting, "a.service=old")
	reload.Reload = true
	conditional := show("a.service", "[Unit]\nConditionPathExists=/etc/a\n")
	conditional.Cmd.Argv = []string{"systemctl", "cat", "--", "a.service"}
	tests := []struct {
		name    string
		rec     restart.Record
		script  []recorded.Exchange
		saved   []string
		notes   []string
		wantErr []string // parts of the error; none: the journal is cleared
	}{
		{
			name: "a change that may have happened",
			rec:  record(restart.Ensuring, "a.service", "b.service"),
			script: []recorded.Exchange{
				show("a.service", running("a1")), show("b.service", unit("simple", "inactive", "success", "")),
				show("a.service", running("a1")), restarts("a.service"), show("a.service", running("a2")),
				show("b.service", unit("simple", "inactive", "success", "")), restarts("b.service"), show("b.service", running("b1")),
			},
			saved: []string{"restarting map[a.service:a1 b.service:] reload=false"},
		},
		{
			name:   "what is stopped is not started",
			rec:    record(restart.Ensuring, "a.service", "b.service"),
			script: []recorded.Exchange{show("a.service", stopped), show("b.service", stopped)},
			saved:  []string{"restarting map[] reload=false"},
			notes:  []string{"a.service is not running, so it is not restarted", "b.service is not running, so it is not restarted"},
		},
		{
			name: "a socket that a restart has stopped is started",
			rec:  record(restart.Ensuring, "a.socket=old"),
			script: []recorded.Exchange{
				show("a.socket", stopped), show("a.socket", stopped), socket("Accept=no\nTriggers=\n"), restarts("a.socket"), show("a.socket", running("new")),
			},
			saved: []string{"restarting map[a.socket:old] reload=false"},
		},
		{
			name:   "a service that somebody has stopped is not started",
			rec:    record(restart.Restarting, "a.service=before"),
			script: []recorded.Exchange{show("a.service", stopped)},
			saved:  []string{"restarting map[] reload=false"},
			notes:  []string{"a.service is not running, so it is not restarted"},
		},
		{
			name:   "restarted before the crash",
			rec:    record(restart.Restarting, "a.service=old"),
			script: []recorded.Exchange{show("a.service", running("new"))},
		},
		{
			name:   "never ran before, runs now",
			rec:    record(restart.Restarting, "a.service="),
			script: []recorded.Exchange{show("a.service", running("new"))},
		},
		{
			name:   "one reload before the first restart",
			rec:    reload,
			script: []recorded.Exchange{show("a.service", running("old")), loadedAt("0"), do("daemon-reload"), loadedAt("7"), restarts("a.service"), show("a.service", running("new"))},
			saved:  []string{"restarting map[a.service:old] reload=false"},
		},
		{
			name:   "a reload that is due although nothing must be restarted",
			rec:    reload,
			script: []recorded.Exchange{show("a.service", running("new")), loadedAt("0"), do("daemon-reload"), loadedAt("7")},
			saved:  []string{"restarting map[a.service:old] reload=false"},
		},
		{
			name: "an automatic restart before the daemon-reload does not count",
			rec:  reload,
			script: []recorded.Exchange{
				show("a.service", running("auto")+"NRestarts=3\n"), loadedAt("0"), do("daemon-reload"), loadedAt("7"), restarts("a.service"), show("a.service", running("new")),
			},
			saved: []string{"restarting map[a.service:auto] reload=false"},
		},
		{
			name:    "a failed reload stops restarts",
			rec:     restart.Record{Phase: restart.Restarting, Units: map[string]string{"a.service": "old", "b.service": "old"}, Reload: true},
			script:  []recorded.Exchange{show("a.service", running("old")), loadedAt("0"), fails(do("daemon-reload"), exit(1, "Failed to reload daemon: No space left\n"))},
			wantErr: []string{"restart a.service: restarts postponed because daemon-reload failed", "No space left"},
		},
		{
			name: "one that fails does not keep others from it",
			rec:  record(restart.Restarting, "a.service=old", "b.service=old"),
			script: []recorded.Exchange{
				show("a.service", running("old")), fails(restarts("a.service"), exit(1, jobFailed)), show("a.service", unit("simple", "failed", "exit-code", "new")),
				show("b.service", running("old")), restarts("b.service"), show("b.service", running("new")),
			},
			saved:   []string{"restarting map[a.service:new b.service:old] reload=false"},
			wantErr: []string{"restart a.service: unit failed (exit-code): see journalctl -u a.service"},
		},
		{
			name: "what failed is restarted by the next Verify",
			rec:  record(restart.Restarting, "a.service=failed"),
			script: []recorded.Exchange{
				show("a.service", unit("simple", "failed", "exit-code", "failed")), restarts("a.service"), show("a.service", running("new")),
			},
		},
		{
			name:    "what failed after a crash is not restarted at once",
			rec:     record(restart.Restarting, "a.service=old"),
			script:  []recorded.Exchange{show("a.service", unit("simple", "failed", "signal", "new"))},
			saved:   []string{"restarting map[a.service:new] reload=false"},
			wantErr: []string{"unit failed (signal)"},
		},
		{
			name:   "an ExecCondition that is not met",
			rec:    record(restart.Restarting, "a.service=old"),
			script: []recorded.Exchange{show("a.service", running("old")), restarts("a.service"), show("a.service", unit("simple", "inactive", "exec-condition", "new"))},
			saved:  []string{"restarting map[] reload=false"},
			notes:  []string{"a.service is inactive after its restart: a start condition was not met, or it exited; see journalctl"},
		},
		{
			name:    "a unit that refuses to be stopped by hand",
			rec:     record(restart.Restarting, "a.service=old"),
			script:  []recorded.Exchange{show("a.service", running("old")), fails(restarts("a.service"), exit(4, refusesStop)), show("a.service", running("old"))},
			wantErr: []string{"RefuseManualStop=yes", "remove it from services", "the restart stays pending until that is done, or until you drop it with: keel node restarts drop one"},
		},
		{
			name: "in the order of the record",
			rec:  restart.Record{Phase: restart.Restarting, Units: map[string]string{"z.service": "old", "a.service": "old"}, Order: []string{"z.service", "a.service"}},
			script: []recorded.Exchange{
				show("z.service", running("old")), restarts("z.service"), show("z.service", running("new")),
				show("a.service", running("old")), restarts("a.service"), show("a.service", running("new")),
			},
		},
		{
			name:    "a restart that did not end is not known",
			rec:     record(restart.Restarting, "a.service=old"),
			script:  []recorded.Exchange{show("a.service", running("old")), fails(restarts("a.service"), overdue)},
			wantErr: []string{"timed out after 1m30s"},
		},
		{
			name:   "restarted although systemctl failed",
			rec:    record(restart.Restarting, "a.service=old"),
			script: []recorded.Exchange{show("a.service", running("old")), fails(restarts("a.service"), exit(1, "Job for a.service canceled.\n")), show("a.service", running("new"))},
		},
		{
			name:    "exit code 0 and nothing restarted",
			rec:     record(restart.Restarting, "a.service=old"),
			script:  []recorded.Exchange{show("a.service", running("old")), restarts("a.service"), show("a.service", running("old"))},
			wantErr: []string{`still has InvocationID "old": the unit was not restarted`},
		},
		{
			name:   "a oneshot that systemd knows",
			rec:    record(restart.Restarting, "a.service=old"),
			script: []recorded.Exchange{show("a.service", unit("oneshot", "inactive", "success", "old")), restarts("a.service"), show("a.service", unit("oneshot", "inactive", "success", "new"))},
		},
		{
			name:   "a oneshot that stays active",
			rec:    record(restart.Restarting, "a.service=old"),
			script: []recorded.Exchange{show("a.service", unit("oneshot", "active", "success", "old")), restarts("a.service"), show("a.service", unit("oneshot", "active", "success", "new"))},
		},
		{
			name:   "a oneshot that ran before the crash",
			rec:    record(restart.Restarting, "a.service=old"),
			script: []recorded.Exchange{show("a.service", unit("oneshot", "inactive", "success", "new"))},
		},
		{
			name: "a oneshot that systemd forgets is done once, whatever the others do",
			rec:  record(restart.Restarting, "a.service=", "b.service=old"),
			script: []recorded.Exchange{
				show("a.service", unit("oneshot", "inactive", "success", "")), restarts("a.service"), show("a.service", unit("oneshot", "inactive", "success", "")),
				show("b.service", running("old")), fails(restarts("b.service"), overdue),
			},
			saved:   []string{"restarting map[b.service:old] reload=false"},
			wantErr: []string{"restart b.service"},
		},
		{
			name:    "a oneshot that fails",
			rec:     record(restart.Restarting, "a.service="),
			script:  []recorded.Exchange{show("a.service", unit("oneshot", "inactive", "success", "")), fails(restarts("a.service"), exit(1, jobFailed)), show("a.service", unit("oneshot", "failed", "exit-code", "new"))},
			saved:   []string{"restarting map[a.service:new] reload=false"},
			wantErr: []string{"unit failed (exit-code)"},
		},
		{
			name:   "a condition that is not met",
			rec:    record(restart.Restarting, "a.service=old"),
			script: []recorded.Exchange{show("a.service", running("old")), restarts("a.service"), show("a.service", skipped)},
			saved:  []string{"restarting map[] reload=false"},
			notes:  []string{"a.service is inactive after its restart: a start condition was not met, or it exited; see journalctl"},
		},
		{
			name:   "a condition that is not met, of a unit that is forgotten",
			rec:    record(restart.Restarting, "a.service=old"),
			script: []recorded.Exchange{show("a.service", running("old")), restarts("a.service"), show("a.service", unit("simple", "inactive", "success", "")), conditional},
			saved:  []string{"restarting map[] reload=false"},
			notes:  []string{"a.service is inactive after its restart: a start condition was not met, or it exited; see journalctl"},
		},
		{
			name:    "a service that ends at once",
			rec:     record(restart.Restarting, "a.service=old"),
			script:  []recorded.Exchange{show("a.service", running("old")), restarts("a.service"), show("a.service", unit("simple", "inactive", "success", "new"))},
			saved:   []string{"restarting map[a.service:new] reload=false"},
			wantErr: []string{"exited and is inactive"},
		},
		{
			name:   "one that stopped since",
			rec:    record(restart.Restarting, "a.service=old"),
			script: []recorded.Exchange{show("a.service", unit("simple", "inactive", "success", "new")), restarts("a.service"), show("a.service", running("newer"))},
		},
		{
			name:   "a timer has no type",
			rec:    record(restart.Restarting, "a.timer=old"),
			script: []recorded.Exchange{show("a.timer", unit("", "active", "success", "old")), restarts("a.timer"), show("a.timer", unit("", "active", "success", "new"))},
		},
		{
			name: "a socket whose service runs",
			rec:  record(restart.Restarting, "a.socket=old"),
			script: []recorded.Exchange{
				show("a.socket", running("old")), activates("a.service"), show("a.service", running("1")), together("a.socket", "a.service"), show("a.socket", running("new")),
			},
		},
		{
			name: "a socket whose service does not start again",
			rec:  record(restart.Restarting, "a.socket=old"),
			script: []recorded.Exchange{
				show("a.socket", running("old")), activates("a.service"), show("a.service", running("1")), fails(together("a.socket", "a.service"), exit(1, jobFailed)), show("a.socket", running("new")),
			},
			saved:   []string{"restarting map[a.socket:new] reload=false"},
			wantErr: []string{"a.service, which had to be stopped for that, did not start again: ", "the control process exited"},
		},
		{
			name: "a socket whose service failed at the last try",
			rec:  record(restart.Restarting, "a.socket=old"),
			script: []recorded.Exchange{
				show("a.socket", running("old")), activates("a.service"), show("a.service", unit("simple", "failed", "exit-code", "1")), together("a.socket", "a.service"), show("a.socket", running("new")),
			},
		},
		{
			name: "a socket whose service refuses to be stopped by hand",
			rec:  record(restart.Restarting, "a.socket=old"),
			script: []recorded.Exchange{
				show("a.socket", running("old")), activates("a.service"), show("a.service", running("1")), fails(together("a.socket", "a.service"), exit(4, refusesStop)), show("a.socket", running("old")),
			},
			wantErr: []string{"RefuseManualStop=yes"},
		},
		{
			name:   "a socket whose service is stopped",
			rec:    record(restart.Restarting, "a.socket=old"),
			script: []recorded.Exchange{show("a.socket", running("old")), activates("a.service"), show("a.service", stopped), restarts("a.socket"), show("a.socket", running("new"))},
		},
		{
			name:   "a socket with a service for each connection",
			rec:    record(restart.Restarting, "a.socket=old"),
			script: []recorded.Exchange{show("a.socket", running("old")), socket("Accept=yes\nTriggers=a@1.service\n"), restarts("a.socket"), show("a.socket", running("new"))},
		},
		{
			name: "starting takes a while",
			rec:  record(restart.Restarting, "a.service=old"),
			script: []recorded.Exchange{
				show("a.service", unit("notify", "activating", "success", "new")), show("a.service", unit("notify", "activating", "success", "new")),
				show("a.service", unit("notify", "active", "success", "new")),
			},
		},
		{
			name:    "no such unit",
			rec:     record(restart.Ensuring, "a.service"),
			script:  []recorded.Exchange{show("a.service", notLoaded), show("a.service", notLoaded), fails(restarts("a.service"), exit(5, noSuchUnit)), show("a.service", notLoaded)},
			saved:   []string{"restarting map[a.service:] reload=false"},
			wantErr: []string{"restart a.service: run systemctl restart -- a.service: exit status 5: Failed to restart a.service: Unit a.service not found."},
		},
		{
			name:    "masked while it runs",
			rec:     record(restart.Restarting, "a.service=old"),
			script:  []recorded.Exchange{show("a.service", maskedRuns), fails(restarts("a.service"), exit(1, isMasked)), show("a.service", maskedRuns)},
			wantErr: []string{"restart a.service: it is masked and runs with its previous configuration: unmask or stop it", "keel node restarts drop one"},
		},
		{
			name:   "masked and stopped",
			rec:    record(restart.Restarting, "a.service=old"),
			script: []recorded.Exchange{show("a.service", notLoaded), fails(restarts("a.service"), exit(1, isMasked)), show("a.service", notLoaded)},
			saved:  []string{"restarting map[] reload=false"},
			notes:  []string{"a.service is not running, so it is not restarted"},
		},
		{
			name: "a socket whose service is masked while it runs",
			rec:  record(restart.Restarting, "a.socket=old"),
			script: []recorded.Exchange{
				show("a.socket", running("old")), activates("a.service"), show("a.service", maskedRuns),
			},
			wantErr: []string{"restart a.socket: the socket's service a.service, which must be restarted with it, runs although it is masked", "keel node restarts drop one"},
		},
		{
			name: "a unit that the change has made is not started",
			rec:  restart.Record{Phase: restart.Restarting, Units: map[string]string{"a.service": ""}, Reload: true},
			script: []recorded.Exchange{
				show("a.service", notLoaded), loadedAt("0"), do("daemon-reload"), loadedAt("7"), show("a.service", stopped),
			},
			saved: []string{"restarting map[a.service:] reload=false", "restarting map[] reload=false"},
			notes: []string{"a.service is not running, so it is not restarted"},
		},
		{
			name:    "a chroot that systemctl ignores",
			rec:     record(restart.Ensuring, "a.service", "b.service"),
			script:  []recorded.Exchange{show("a.service", "")},
			wantErr: []string{"restart a.service: systemctl output lacks ActiveState, which happens in a chroot", "use exec mode nsenter"},
		},
		{
			name:    "a chroot that systemctl ignores, after the change",
			rec:     record(restart.Restarting, "a.service=old", "b.service=old"),
			script:  []recorded.Exchange{show("a.service", "")},
			wantErr: []string{"use exec mode nsenter"},
		},
		{
			name:    "a systemd too old for ids",
			rec:     record(restart.Ensuring, "a.service"),
			script:  []recorded.Exchange{show("a.service", "ActiveState=active\n")},
			wantErr: []string{"systemctl output lacks InvocationID"},
		},
		{
			name:    "no systemd",
			rec:     record(restart.Ensuring, "a.service", "b.service"),
			script:  []recorded.Exchange{fails(show("a.service", ""), exit(1, outsideIsNotSystemd))},
			wantErr: []string{"restart a.service: systemctl cannot reach systemd: System has not been booted with systemd as init system (PID 1). Can't operate: use exec mode nsenter"},
		},
		{
			name:    "no systemctl",
			rec:     record(restart.Ensuring, "a.service", "b.service"),
			script:  []recorded.Exchange{fails(show("a.service", ""), fmt.Errorf("run systemctl: chroot: %w", fs.ErrNotExist))},
			wantErr: []string{"restart a.service: the machine's root has no systemctl: ", "apply --no-restart", "use exec mode nsenter", "keel node restarts drop one"},
		},
		{
			name:    "from outside the PID namespace",
			rec:     record(restart.Restarting, "a.service=old", "b.service=old"),
			script:  []recorded.Exchange{fails(show("a.service", ""), exit(1, outsidePidNamespace))},
			wantErr: []string{"Transport endpoint is not connected", "use exec mode nsenter"},
		},
		{name: "no units", rec: record(restart.Ensuring), saved: []string{"restarting map[] reload=false"}},
		{name: "an unknown phase", rec: record("done", "a.service"), wantErr: []string{`restart record: phase "done": want ensuring or restarting`}},
		{name: "a unit that is an option", rec: record(restart.Restarting, "--root"), wantErr: []string{`unit name "--root": must not begin with -`}},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				machine := &recorded.Runner{Script: tt.script}
				j := &memory{rec: tt.rec, open: true}
				notes, err := verify(t.Context(), t, machine, j)
				if left := machine.Left(); left != nil {
					t.Error(left)
				}
				if diff := cmp.Diff(tt.saved, j.saved); diff != "" {
					t.Errorf("saved (-want +got):\n%s", diff)
				}
				if diff := cmp.Diff(tt.notes, notes); diff != "" {
					t.Errorf("notes (-want +got):\n%s", diff)
				}
				pending := tt.wantErr != nil && len(j.rec.Units) > 0
				if j.open != pending || (err != nil) != (tt.wantErr != nil) {
					t.Fatalf("got %v, and the journal open: %t; want it open: %t", err, j.open, pending)
				}
				for _, text := range tt.wantErr {
					if !strings.Contains(err.Error(), text) {
						t.Errorf("got %v, want an error that holds %q", err, text)
					}
				}
			})
		})
	}
}
