package update

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/core/change/health"
	"github.com/tlspu/keel/core/change/watchdog"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/service/systemd"
	"github.com/tlspu/keel/test/support/contract"
)

func TestUpdate_soakPeriod(t *testing.T) {
	crash := &systemd.UnitError{Unit: "app.service", Cause: "exit status 1"}

	tests := []struct {
		name         string
		observations []error
		wantError    bool
	}{
		{name: "crashes once", observations: []error{nil, crash, nil}, wantError: true},
		{name: "exits", observations: []error{health.ErrUnitInactive, health.ErrUnitInactive}, wantError: true},
		{name: "is restarted twice", observations: []error{health.ErrUnitInactive, nil, health.ErrUnitInactive, nil}},
	}

	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()

			n := waitingNode(t)
			n.runUpdate()

			now := n.Env.Now()
			n.Env.Now = func() time.Time { return now }
			n.restart()

			var observed error

			checks := []health.Check{{Name: "app.service", Run: func(context.Context, bool) error { return observed }}}
			committed := &attempt{Revision: n.manager.store.stateOf(n.Desired("one")).Current}

			n.manager.soakMonitor.startSoak("one", n.manager.newSoak(committed, checks), checks)

			for _, observed = range test.observations {
				now = now.Add(soakInterval)
				n.expect(v1alpha1.PhaseUpdated, "new")
			}

			// A run that succeeds does not clear the error.
			n.manager.RecordRun("one", n.manager.Select(t.Context(), n.Desired("one")), "")

			if (n.report.Error != "") != test.wantError {
				t.Errorf("got the error %q, want one: %t", n.report.Error, test.wantError)
			}
			if got := n.manager.soakMonitor.lateError("one", "other checksum"); got != "" {
				t.Errorf("other content has the error %q", got)
			}
		})
	}
}

// watchedNode has committed an update of a unit.
type watchedNode struct {
	*node
	now time.Time
}

func newWatchedNode(t *testing.T) *watchedNode {
	n := &watchedNode{node: newNode(t, "rollout: {}")}
	n.boot("first")
	n.Systemd.Add(t, "app.service", contract.SystemdUnit{Type: "simple"})

	n.declare("new", "services: [app.service], rollout: {minReadySeconds: 0}")
	n.expect(v1alpha1.PhaseWaiting, "old")
	n.runUpdate()
	n.expect(v1alpha1.PhaseUpdated, "new")

	n.now = n.Env.Now()
	n.Env.Now = func() time.Time { return n.now }

	return n
}

func (n *watchedNode) boot(id string) {
	for name, content := range map[string]string{
		"proc/sys/kernel/random/boot_id": id,
		"proc/1/stat":                    "1 (init) " + strings.Repeat("0 ", 50),
	} {
		file := filepath.Join(n.Env.Root, name)

		if err := os.MkdirAll(filepath.Dir(file), 0o755); err != nil {
			n.t.Fatal(err)
		}
		if err := os.WriteFile(file, []byte(content), 0o644); err != nil {
			n.t.Fatal(err)
		}
	}
}

// restartAndObserve starts a new agent, and returns the error that it reports for a unit in some state.
func (n *watchedNode) restartAndObserve(activeState string) string {
	n.Systemd.Change(n.t, func(s *contract.SystemdState) { s.Units["app.service"].Active = activeState })
	n.restart()

	for range 2 {
		n.now = n.now.Add(soakInterval)
		n.manager.Advance(n.t.Context(), nil)
	}

	n.manager.Select(n.t.Context(), n.Desired("one"))

	return n.report.Error
}

func TestUpdate_soakPeriod_outlivesTheAgent(t *testing.T) {
	t.Parallel()

	n := newWatchedNode(t)

	if got := n.restartAndObserve("active"); got != "" {
		t.Errorf("a running unit has the error %q", got)
	}

	const want = "app.service: unit is inactive"

	if got := n.restartAndObserve("inactive"); got != want {
		t.Errorf("got the error %q, want %q", got, want)
	}
	if got := n.restartAndObserve("active"); got != want {
		t.Errorf("the next agent reports the error %q, want %q", got, want)
	}
}

func TestUpdate_soakPeriod_ends(t *testing.T) {
	for name, end := range map[string]func(*watchedNode){
		"at its deadline": func(n *watchedNode) { n.now = n.now.Add(time.Hour) },
		"with a boot":     func(n *watchedNode) { n.boot("second") },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			n := newWatchedNode(t)
			end(n)

			if got := n.restartAndObserve("inactive"); got != "" {
				t.Errorf("got the error %q", got)
			}
		})
	}
}

func TestUpdate_soakPeriod_ofASensitiveUpdateQuotesNoLog(t *testing.T) {
	t.Parallel()

	for _, sensitive := range []bool{false, true} {
		n := newNode(t, "rollout: {}")
		n.Systemd.Add(t, "app.service", contract.SystemdUnit{Type: "simple"})
		n.Systemd.Change(t, func(s *contract.SystemdState) { s.Units["app.service"].Active = "failed" })

		n.Env.Run = command.RunnerFunc(func(ctx context.Context, c command.Cmd) ([]byte, error) {
			if c.Argv[0] == "journalctl" {
				return []byte(`{"MESSAGE":"bad value"}`), nil
			}

			return n.Systemd.Run(ctx, c)
		})
		n.restart()

		record := &soakRecord{Units: []string{"app.service"}, Sensitive: sensitive}
		message := health.Describe(health.RunAll(t.Context(), n.manager.soakMonitor.resumedChecks(record), true)[0])

		if strings.Contains(message, "bad value") == sensitive {
			t.Errorf("sensitive: %t; got %s", sensitive, message)
		}
	}
}

func TestPassingChecksDoNotHideAnIncompleteRollback(t *testing.T) {
	n := waitingNode(t)
	c := n.Desired("one")

	revision, err := c.Revision()
	if err != nil {
		t.Fatal(err)
	}

	result := watchdog.Result{Cause: "kubelet crashed", Problems: []string{"/etc/two was not restored"}}

	s := n.manager.store.stateOf(c)
	s.Attempt = &attempt{Revision: revision}
	s.recordRollback(n.Env.Now(), result, nil)
	s.Attempt = nil

	if err := n.manager.store.save(t.Context(), s); err != nil {
		t.Fatal(err)
	}

	n.restart()
	n.expect(v1alpha1.PhaseFailed, "old")
	n.expect(v1alpha1.PhaseFailed, "old")
}
