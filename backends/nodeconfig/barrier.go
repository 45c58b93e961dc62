package nodeconfig

import (
	"context"
	"slices"

	"github.com/tlspu/keel/api/document"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/service/restart"
)

// checkBarriers allows one restart in the list of a NodeConfig that has something to restart.
func checkBarriers(problems *document.Problems, spec describedSpec) {
	seen := false

	for _, r := range spec.all {
		if !r.described.Barrier {
			continue
		}

		switch {
		case len(spec.Services)+len(spec.Reload) == 0:
			problems.Add(r.at.Key("type"), "has nothing to restart: list the units in spec.services or spec.reload")
		case len(spec.Resources) == 0 || seen:
			problems.Add(r.at.Key("type"), "can stand only once, and only in spec.resources")
		case r.When != "" || len(r.Items) > 0:
			problems.Add(r.at.Key("type"), "has neither when nor items: it restarts only after a change")
		}

		seen = true
	}
}

// A staged target has resources after its restart.
type staged struct {
	// The Planner observes all resources, and plans those before the restart and the restart itself.
	drift.Planner
	// later plans the other resources, whose names are given.
	later      drift.Planner
	laterNames []string
}

func (s staged) Forget() { drift.Forget(s.Planner) }

func (s staged) Texts(ctx context.Context) drift.Texts { return drift.TextsOf(ctx, s.Planner) }

func (s staged) Plan(ctx context.Context, r drift.Report) ([]drift.Step, error) {
	var before, after drift.Report

	for _, f := range r {
		if slices.Contains(s.laterNames, f.Path[0]) {
			after = append(after, f)
		} else {
			before = append(before, f)
		}
	}

	steps, err := s.Planner.Plan(ctx, before)
	if err != nil || (!drift.Acts(steps) && after.InSync()) {
		return steps, err
	}

	for i, step := range steps {
		if step.Deferred && restartsOrChecksUnits(step) {
			steps[i] = immediate(step)
		}
	}

	later, err := s.later.Plan(ctx, after)
	steps = append(steps, later...)

	// In one field, a failure skips all that follows.
	for i := range steps {
		steps[i].Field = "resources"
	}

	return steps, err
}

func restartsOrChecksUnits(step drift.Step) bool {
	if len(step.Writes) != 1 {
		return false
	}

	field := step.Writes[0][0]

	return field == restart.Field || field == restart.HealthField
}

// immediate returns a deferred step that is done and verified at its place in the plan.
func immediate(step drift.Step) drift.Step {
	do := step.Do
	verify := step.Verify

	step.Deferred = false
	step.Verify = nil
	step.Do = func(ctx context.Context) (bool, error) {
		changed, err := do(ctx)
		if err == nil && verify != nil {
			err = verify(ctx)
		}

		return changed && err == nil, err
	}

	return step
}
