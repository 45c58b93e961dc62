package update

import (
	"context"
	"errors"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/kubernetes/nodeagent/healthcheck"
	"github.com/tlspu/keel/core/change/health"
	"github.com/tlspu/keel/core/change/watchdog"
)

// waitingNode returns a node that needs a slot to change /etc/one from "old" to "new".
func waitingNode(t *testing.T) *node {
	n := newNode(t, "rollout: {}")
	n.declare("new", "rollout: {minReadySeconds: 0}")
	n.expect(v1alpha1.PhaseWaiting, "old")

	return n
}

func TestUnhealthyNodeGetsTheUpdateButVerifiesNothing(t *testing.T) {
	broken := func(context.Context, bool) error { return errors.New("broken") }

	tests := []struct {
		name   string
		check  health.Check
		before healthcheck.Baseline
		want   bool
	}{
		{name: "no pods", check: health.Check{Name: "new pod", Run: broken, Slow: true}, want: true},
		{name: "no registry", check: health.Check{Name: "image pull", Run: broken, Slow: true, Optional: true}},
		{
			name:   "pressure",
			check:  health.Check{Name: "Node", Run: func(context.Context, bool) error { return nil }},
			before: healthcheck.Baseline{Problems: []string{"DiskPressure"}},
			want:   true,
		},
	}

	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()

			n := waitingNode(t)
			n.checks = []health.Check{test.check}
			n.before = test.before

			n.runUpdate()
			n.expect(v1alpha1.PhaseUpdated, "new")

			if n.report.Unverified != test.want {
				t.Errorf("unverified is %t, want %t", n.report.Unverified, test.want)
			}
		})
	}
}

func TestSlowCheckMustPassAfterTheChange(t *testing.T) {
	n := waitingNode(t)

	var runsAfterChange atomic.Int64

	passesLate := func(context.Context, bool) error {
		content, err := os.ReadFile(n.Env.Root + "/etc/one")
		if string(content) == "new" && runsAfterChange.Add(1) < 3 {
			return errors.New("not yet")
		}

		return err
	}
	n.checks = []health.Check{{Name: "new pod", Run: passesLate, Slow: true}}

	n.runUpdate()
	n.expect(v1alpha1.PhaseUpdated, "new")

	if got := runsAfterChange.Load(); got != 3 {
		t.Errorf("it ran %d times after the change, want 3", got)
	}
}

func TestReportOfSameContentNamesItsFirstRevision(t *testing.T) {
	n := newNode(t, "rollout: {}")
	n.secret.Values["key"] = "new"
	n.declare("{{ .Secrets.s.key }}", "rollout: {}, secrets: [{namespace: ns, name: s, as: s}]")
	n.expect(v1alpha1.PhaseWaiting, "old")

	first := n.report.UpdateRevision

	for _, version := range []string{"2", "3"} {
		n.secret.ResourceVersion = version
		n.restart()
		n.expect(v1alpha1.PhaseWaiting, "old")

		if n.report.FirstRevision != first || n.report.UpdateRevision == first {
			t.Errorf("got %+v, want it to repeat %s", n.report, first)
		}
	}

	n.secret.ResourceVersion = "4"
	n.secret.Values["key"] = "fixed"
	n.expect(v1alpha1.PhaseWaiting, "old")

	if n.report.FirstRevision != "" {
		t.Errorf("other content repeats %s", n.report.FirstRevision)
	}
}

func TestErrorAfterTheCommitIsReported(t *testing.T) {
	n := waitingNode(t)
	n.runUpdate()

	for _, message := range []string{"unit failed", ""} {
		n.manager.RecordRun("one", n.manager.Select(t.Context(), n.Desired("one")), message)
		n.expect(v1alpha1.PhaseUpdated, "new")

		if n.report.Error != message {
			t.Errorf("got the error %q, want %q", n.report.Error, message)
		}
	}
}

func TestLateRecoveryCorrectsTheReport(t *testing.T) {
	n := waitingNode(t)
	c := n.Desired("one")

	revision, err := c.Revision()
	if err != nil {
		t.Fatal(err)
	}

	now := n.Env.Now()
	outage := errors.New("connection refused")

	s := n.manager.store.stateOf(c)
	s.Attempt = &attempt{Revision: revision}
	s.recordRollback(now, watchdog.Result{Cause: "kubelet crashed"}, outage)
	s.Attempt = nil

	if err := n.manager.store.save(t.Context(), s); err != nil {
		t.Fatal(err)
	}

	n.checks = []health.Check{{Name: "API server", Run: func(context.Context, bool) error { return outage }}}
	n.Env.Now = func() time.Time { return now }
	n.restart()
	n.expect(v1alpha1.PhaseFailed, "old")

	outage = nil
	now = now.Add(maxRecoveryPause)
	n.expect(v1alpha1.PhaseRolledBack, "old")

	if n.report.Message != "rolled back: kubelet crashed" {
		t.Errorf("got the message %q", n.report.Message)
	}
}

func TestNoRebootUnlessTheNodeIsEmpty(t *testing.T) {
	n := awaitingReboot(t)
	n.spec = strings.Replace(n.spec, "Drain", "Reboot", 1)
	n.expect(v1alpha1.PhaseWaiting, "old")

	n.occupied = true

	if n.runUpdate() {
		t.Error("the node rebooted")
	}
}
