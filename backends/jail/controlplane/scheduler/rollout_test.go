package scheduler

import (
	"testing"
	"time"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/backends/jail/controlplane/state"
)

// provenUpdate returns an update whose only replica has been ready on the node a for an hour.
func provenUpdate(t *testing.T) (stage, *serviceDraft, *state.Jail) {
	s := newStage(t)
	s.a.Heard = s.Now
	s.b.Since = 0

	service := s.declare(1, 2)
	replica := s.replica(0, s.a)
	service.Rollout.State = clusterapi.Progressing
	service.Progress = s.Now

	return s, newServiceDraft(newDraft(s.State), s.Input, service), replica
}

func TestRollout_completesOnlyWithProof(t *testing.T) {
	stall := func(d *serviceDraft, j *state.Jail) {
		j.Generation++
		d.input.Now += 24 * time.Hour
	}

	for name, tt := range map[string]struct {
		change func(*serviceDraft, *state.Jail)
		want   Action
	}{
		"proven":           {func(*serviceDraft, *state.Jail) {}, CompleteUpdate},
		"not reported":     {func(_ *serviceDraft, j *state.Jail) { j.Generation++ }, ""},
		"old template":     {func(_ *serviceDraft, j *state.Jail) { j.Template-- }, ""},
		"one is missing":   {func(d *serviceDraft, _ *state.Jail) { d.service.Document.Spec.Replicas = 2 }, ""},
		"none is declared": {func(d *serviceDraft, _ *state.Jail) { d.service.Document.Spec.Replicas = 0 }, ""},
		"crashed":          {func(_ *serviceDraft, j *state.Jail) { j.Observed.Crash = "exited" }, FailUpdate},
		"rolled back":      {func(_ *serviceDraft, j *state.Jail) { j.FailedUpdate = "not ready" }, FailUpdate},
		"late":             {stall, FailUpdate},
		"late in an outage": {func(d *serviceDraft, j *state.Jail) {
			stall(d, j)
			d.input.Frozen = true
		}, ""},
	} {
		_, d, replica := provenUpdate(t)
		tt.change(d, replica)

		d.checkNewReplicas()
		d.conclude()

		var got Action
		for _, step := range d.plan {
			got += step.Action
		}

		if got != tt.want {
			t.Errorf("%s: got %q, want %q", name, got, tt.want)
		}
	}
}

func TestRollout_keepsACopyThatMayBeInUse(t *testing.T) {
	for obstacle, change := range map[string]func(stage, *serviceDraft){
		"none":                func(stage, *serviceDraft) {},
		"no successor":        func(s stage, _ *serviceDraft) { clear(s.a.Report.Jails) },
		"an outage":           func(_ stage, d *serviceDraft) { d.input.Frozen = true },
		"an unreachable node": func(s stage, _ *serviceDraft) { s.State.NodeSummary.Unreachable = true },
		"old endpoints":       func(s stage, _ *serviceDraft) { s.b.Since = s.Now - s.MinWithdrawal },
		"it has just returned": func(s stage, d *serviceDraft) {
			s.b.Since = s.Now
			d.service.Published = state.Published{Endpoints: s.State.Endpoints(&d.service)}
		},
	} {
		s, d, successor := provenUpdate(t)
		change(s, d)

		if got := d.isRedundant(s.b, successor); got != (obstacle == "none") {
			t.Errorf("%s: redundant is %t", obstacle, got)
		}
	}
}
