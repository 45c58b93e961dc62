package nodeagent

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/service/systemd"
	"github.com/tlspu/keel/test/support/contract"
	"github.com/tlspu/keel/test/support/nodetest"
)

// A change is reported exactly once, wherever the agent is killed after making it.
func TestAgent_changeSurvivesKill(t *testing.T) {
	for name, statusWritten := range map[string]bool{"before the status": false, "after the status": true} {
		t.Run(name, func(t *testing.T) {
			w, events := newDirFixture(t), new(eventLog)
			restart := func() {
				var err error
				if w.agent, err = newAgent(t.Context(), w.Env, w.settings); err != nil {
					t.Fatal(err)
				}
				t.Cleanup(func() { w.agent.runner.closeHost(t.Context()) })
				w.agent.reporter.event, w.loop = events.Event, w.agent.prepare(t.Context())
			}
			w.write(t, "a.yaml", nodetest.Doc("a", "one"))
			if restart(); !statusWritten {
				w.loop.Done = func(drift.Result) {}
			}
			w.pass(t)
			for range 2 {
				restart()
				w.later(t, 2*pollInterval)
			}
			if got, s := events.take(), w.status(t, "a"); len(got) != 1 || !strings.HasPrefix(got[0], "a Normal Changed configuration applied") || !s.Changed {
				t.Errorf("Events %q, status %+v", got, s)
			}
			if left, _ := os.ReadDir(w.Env.Root + unreportedDir); len(left) > 0 {
				t.Errorf("marks left: %v", left)
			}
		})
	}
}

func TestAgent_errorReasons(t *testing.T) {
	for _, tt := range []struct {
		err             error
		reason          v1alpha1.Reason
		message, metric string
		retries         bool
	}{
		{&handler.RebootRequiredError{Reason: "module in use"}, v1alpha1.ReasonRebootRequired, "module in use", `reboot_required{nodeconfig="a"} 1`, false},
		{&systemd.UnitError{Cause: "exit status 1"}, v1alpha1.ReasonUnitFailed, "exit status 1", `unit_failed{nodeconfig="a"} 1`, true},
		{command.Diagnosed(nil, "bad option", "check failed"), v1alpha1.ReasonFailed, "^bad option", `success{nodeconfig="a"} 0`, true},
		{&command.ExitError{Cmd: command.Cmd{Argv: slices.Repeat([]string{"word"}, 99)}, Stderr: "the cause"}, v1alpha1.ReasonFailed, "the cause", `success{nodeconfig="a"} 0`, true},
	} {
		f := newDirFixture(t)
		*f.Handler.Fail = tt.err
		f.write(t, "a.yaml", nodetest.Doc("a", "one"))
		f.pass(t)
		if s := f.status(t, "a"); s.Reason != tt.reason || s.LastResult != v1alpha1.Error || !regexp.MustCompile(tt.message).MatchString(s.Message) || !strings.Contains(f.metrics(t), tt.metric) {
			t.Errorf("%v: status %+v, want also the metric %s", tt.err, s, tt.metric)
		}
		f.observations()
		if f.later(t, time.Minute); (f.observations() > 0) != tt.retries {
			t.Errorf("%v: want retries: %t", tt.err, tt.retries)
		}
		if f.later(t, 10*time.Minute); strings.Contains(f.metrics(t), tt.metric) {
			t.Errorf("%s remains after recovery", tt.metric)
		}
	}
}

// A service that crashes after its stability window is noticed long before the interval.
func TestAgent_rechecksAfterRestart(t *testing.T) {
	f := newDirFixture(t)
	f.settings.StabilityWindow = time.Millisecond
	if err := os.MkdirAll(f.Env.Root+"/run/systemd/system", 0o755); err != nil {
		t.Fatal(err)
	}
	f.write(t, "a.yaml", with("a", "one", "  services: [a.service]\n"))
	f.pass(t)
	f.Systemd.Change(t, func(s *contract.SystemdState) { s.Units["a.service"].Active = "failed" })
	f.later(t, 5*time.Minute)
	if s := f.status(t, "a"); s.Reason != v1alpha1.ReasonUnitFailed {
		t.Errorf("status %+v", s)
	}
	f.Restarts(t, "daemon-reload", "restart a.service")

	f.write(t, "b.yaml", with("b", "fix", "  services: [a.service]\n"))
	f.later(t, 2*pollInterval)
	if s := f.status(t, "a"); s.Reason != v1alpha1.ReasonApplied {
		t.Errorf("after another NodeConfig repaired the unit: %+v", s)
	}
}
