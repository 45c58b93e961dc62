package nodeagent

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/kubernetes/nodeagent/update"
	"github.com/tlspu/keel/backends/nodeconfig"
	"github.com/tlspu/keel/backends/nodeconfig/claims"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/service/restart"
)

func TestOutcome_status(t *testing.T) {
	at := time.Date(2026, 10, 15, 12, 0, 0, 999, time.UTC)
	ensured := drift.Outcome{Step: drift.Step{Text: "ensure", Writes: []drift.Path{{"value"}}}, Changed: true}
	restarted := drift.Outcome{Step: drift.Step{Text: "restart", Writes: []drift.Path{{restart.Field}}}, Changed: true}
	reloaded := drift.Outcome{Step: drift.Step{Text: "reload", Writes: []drift.Path{{restart.Field, restart.Reload}}}, Changed: true}
	base := v1alpha1.NodeStatus{
		LastRunTime: metav1.Time{Time: at.Truncate(time.Second)}, LastResult: v1alpha1.Success, Reason: v1alpha1.ReasonApplied, ObservedGeneration: 1, TriggerDigest: "d1",
	}
	for _, tt := range []struct {
		name   string
		change func(e *outcome)
		res    drift.Result
		want   func(s *v1alpha1.NodeStatus)
	}{
		{name: "nothing to do", want: func(s *v1alpha1.NodeStatus) { s.Message = "configuration in place" }},
		{name: "unit files reloaded", res: drift.Result{Changed: true, Steps: []drift.Outcome{ensured, reloaded}}, want: func(s *v1alpha1.NodeStatus) {
			s.Changed, s.Message = true, "configuration applied, unit files reloaded"
		}},
		{name: "applied", res: drift.Result{Changed: true, Steps: []drift.Outcome{ensured}}, want: func(s *v1alpha1.NodeStatus) {
			s.Changed, s.Message = true, "configuration applied"
		}},
		{name: "applied and restarted", res: drift.Result{Changed: true, Steps: []drift.Outcome{ensured, restarted}}, want: func(s *v1alpha1.NodeStatus) {
			s.Changed, s.Message = true, "configuration applied, services restarted"
		}},
		{name: "a stopped unit", change: func(e *outcome) { e.notes = []string{"a.service is not running"} }, res: drift.Result{Changed: true, Steps: []drift.Outcome{ensured}}, want: func(s *v1alpha1.NodeStatus) {
			s.Changed, s.Message = true, "configuration applied; a.service is not running"
		}},
		{name: "a restart that was pending", res: drift.Result{Changed: true, Steps: []drift.Outcome{restarted}}, want: func(s *v1alpha1.NodeStatus) {
			s.Changed, s.Message = true, "services restarted"
		}},
		{
			name: "a restart is pending", change: func(e *outcome) { e.restartPending = true },
			res: drift.Result{Changed: true, Err: errors.New("restart a.service: job failed")}, want: func(s *v1alpha1.NodeStatus) {
				s.LastResult, s.Reason, s.Changed, s.RestartPending, s.Message = v1alpha1.Error, v1alpha1.ReasonFailed, true, true, "restart a.service: job failed"
			},
		},
		{name: "an error of lines", res: drift.Result{Err: errors.Join(errors.New("one"), errors.New("two"))}, want: func(s *v1alpha1.NodeStatus) {
			s.LastResult, s.Reason, s.Message = v1alpha1.Error, v1alpha1.ReasonFailed, "one; two"
		}},
		{name: "a long error", res: drift.Result{Err: errors.New(strings.Repeat("x", 1<<20))}, want: func(s *v1alpha1.NodeStatus) {
			s.LastResult, s.Reason, s.Message = v1alpha1.Error, v1alpha1.ReasonFailed, strings.Repeat("x", v1alpha1.MaxMessage-3)+"…"
		}},
		{name: "suspended", change: func(e *outcome) { e.resolved.Intent = nodeconfig.Suspended }, want: func(s *v1alpha1.NodeStatus) {
			s.Reason, s.Message = v1alpha1.ReasonSuspended, nodeconfig.Suspended.SkipReason()
		}},
		{name: "excluded", change: func(e *outcome) { e.resolved.Intent = nodeconfig.NotSelected }, want: func(s *v1alpha1.NodeStatus) {
			s.Reason, s.Message = v1alpha1.ReasonNotSelected, nodeconfig.NotSelected.SkipReason()
		}},
		{name: "fields of a newer version", change: func(e *outcome) { e.document.Ignored = []string{"spec.a", "spec.b"} }, want: func(s *v1alpha1.NodeStatus) {
			s.Message = "configuration in place; ignored unknown fields: spec.a, spec.b"
		}},
		{name: "many of them", change: func(e *outcome) {
			e.document.Ignored = strings.Split(strings.Repeat("spec.a ", 100), " ")
		}, want: func(s *v1alpha1.NodeStatus) {
			s.Message = nodeconfig.Truncate("configuration in place; ignored unknown fields: "+strings.Repeat("spec.a, ", 100), v1alpha1.MaxMessage)
		}},
	} {
		e := &outcome{Result: tt.res, entry: testEntry(), finished: at}
		if tt.change != nil {
			tt.change(e)
		}
		want := base
		tt.want(&want)
		if diff := cmp.Diff(want, e.status("")); diff != "" {
			t.Errorf("%s (-want +got):\n%s", tt.name, diff)
		}
	}
}

func TestOutcome_afterAnUpdateThatHasPruned(t *testing.T) {
	pruned := drift.Finding{Path: drift.Path{nodeconfig.OrphanedField, "/etc/mistake"}, Verdict: drift.Drift}

	for _, now := range []drift.Report{nil, {{Path: drift.Path{"content"}, Verdict: drift.Same}}} {
		o := outcome{Result: drift.Result{Before: now}}
		o.selection.Applied = &update.Applied{Result: drift.Result{Before: drift.Report{pruned}}}
		o.mergeSelection()

		if left := o.orphaned(); left != "" {
			t.Errorf("the status says %q", left)
		}
	}
}

func TestOutcome_handoverIsNoConflict(t *testing.T) {
	o := outcome{Result: drift.Result{Err: claims.ErrHandover}, entry: entry{conflict: claims.ErrHandover}}

	if got := o.reason(); got != v1alpha1.ReasonWaiting {
		t.Errorf("got %s", got)
	}
}
