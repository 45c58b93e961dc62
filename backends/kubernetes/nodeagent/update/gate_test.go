package update

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/core/health"
	"github.com/tlspu/keel/core/rollback"
)

// waitingNode returns a node that needs a grant to change /etc/one from "old" to "new".
func waitingNode(t *testing.T) *node {
	n := newNode(t, "rollout: {}")
	n.declare("new", "rollout: {minReadySeconds: 0}")
	n.expect(v1alpha1.PhaseWaiting, "old")

	return n
}

func TestUnhealthyNodeGetsTheUpdateButProvesNothing(t *testing.T) {
	broken := func(context.Context, bool) error { return errors.New("broken") }

	tests := []struct {
		name   string
		check  health.Check
		before NodeBaseline
		want   bool
	}{
		{name: "no pods", check: health.Check{Name: "new pod", Run: broken, Slow: true}, want: true},
		{name: "plugin wants a Pod", check: health.Check{Name: "pod network", Run: broken, Slow: true, Optional: true}},
		{
			name:   "pressure",
			check:  health.Check{Name: "Node", Run: func(context.Context, bool) error { return nil }},
			before: NodeBaseline{Problems: []string{"DiskPressure"}},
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

			if n.report.Unproven != test.want {
				t.Errorf("unproven is %t, want %t", n.report.Unproven, test.want)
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
	s.recordRollback(now, rollback.Result{Cause: "kubelet crashed"}, outage)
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

func TestNodeBaseline_checkConditions(t *testing.T) {
	before := NodeBaseline{Problems: []string{"KernelDeadlock"}}

	tests := []struct {
		condition    corev1.NodeConditionType
		status       corev1.ConditionStatus
		wantErr      bool
		wantDecisive bool
	}{
		{condition: "DiskPressure", status: "True", wantErr: true, wantDecisive: true},
		{condition: "DiskPressure", status: "False"},
		{condition: "KernelDeadlock", status: "True"},
		{condition: "ReadonlyFilesystem", status: "True", wantErr: true},
		{condition: "NetworkingReady", status: "True"},
		{condition: "NetworkingReady", status: "False", wantErr: true},
		{condition: "StorageNotReady", status: "True", wantErr: true},
		{condition: "NetworkUnavailable", status: "True", wantErr: true},
		{condition: "CalicoIsUp", status: "True"},
		{condition: "SysctlChanged", status: "True"},
		{condition: "DeprecatedUsingV1Alpha2Cri", status: "True"},
	}

	for _, test := range tests {
		node := new(corev1.Node)
		node.Status.Conditions = []corev1.NodeCondition{{Type: test.condition, Status: test.status}}

		err := before.checkConditions(node)
		if (err != nil) != test.wantErr || health.IsDecisive(err) != test.wantDecisive {
			t.Errorf("%s=%s: got %v, decisive: %t", test.condition, test.status, err, health.IsDecisive(err))
		}
	}
}

func TestNodeBaseline_checkRoom(t *testing.T) {
	before := NodeBaseline{Allocatable: map[string]int64{"pods": 30, "memory": 1000}}

	tests := []struct {
		pods    string
		memory  string
		running int64
		wantErr string
	}{
		{pods: "30", memory: "1000", running: 30, wantErr: "<nil>"}, // it was full before
		{pods: "20", memory: "500", running: 10, wantErr: "<nil>"},
		{pods: "10", memory: "1000", running: 10, wantErr: "pods fell from 30 to 10"},
		{pods: "30", memory: "50", running: 10, wantErr: "memory fell from 1000 to 50"},
	}

	for _, test := range tests {
		node := new(corev1.Node)
		node.Status.Allocatable = corev1.ResourceList{
			"pods":   resource.MustParse(test.pods),
			"memory": resource.MustParse(test.memory),
		}

		err := before.checkRoom(node, func() (int64, error) { return test.running, nil })
		if !strings.Contains(fmt.Sprint(err), test.wantErr) {
			t.Errorf("%+v: got %v", test, err)
		}
	}
}
