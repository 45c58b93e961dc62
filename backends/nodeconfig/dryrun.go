package nodeconfig

import (
	"context"

	"github.com/tlspu/keel/core/change/forecast"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
)

// observeAfter observes a resource on the real host, for a command that only shows the earlier steps. It omits the
// obstacles that those resolve. A resource that is in sync gets their drift, or an error if they create an obstacle.
func (r *resource) observeAfter(
	ctx context.Context,
	earlier *forecast.Forecast,
	triggered bool,
) (declared, observed drift.State, err error) {
	declared, observed, err = r.target(triggered).Observe(ctx)
	if err != nil || earlier.IsEmpty() || r.step == nil {
		return declared, observed, err
	}

	switch report := drift.Compare(declared, observed); {
	case report.InSync():
		err = r.redact(earlier.Recheck(ctx, r.step(ctx), observed))
	case report.Refusal() != nil:
		earlier.Revise(ctx, r.step(ctx), observed)
	}

	return declared, observed, err
}

// A single is the target for the short form of a NodeConfig, which has one resource without a name.
type single struct {
	drift.Planner

	of *sequence
}

// Observe leaves it to its own step whether an obstacle outlasts the earlier ones.
func (s single) Observe(ctx context.Context) (declared, observed drift.State, err error) {
	if !s.of.followsSteps() {
		return s.Planner.Observe(ctx)
	}

	declared, observed, err = s.of.resources[0].observeAfter(ctx, s.of.forecast.Clone(), false)
	if err != nil {
		declared = drift.State{{Path: drift.Path{"state"}, Value: "applied"}}
		observed = drift.State{{Path: drift.Path{"state"}, Value: drift.UnknownFrom(err)}}
	}

	for i, field := range observed {
		observed[i] = provisional(field)
	}

	return declared, observed, nil
}

func (s single) Texts(ctx context.Context) drift.Texts { return drift.TextsOf(ctx, s.Planner) }

func (s single) Forget() { drift.Forget(s.Planner) }

func (a *Applier) forecastStep(ctx context.Context, spec handler.Spec, objects []handler.Object) forecast.Step {
	return forecast.Step{Handler: spec.Handler, Objects: objects, Call: a.Handlers.WithUndo(nil).Call(ctx, spec)}
}
