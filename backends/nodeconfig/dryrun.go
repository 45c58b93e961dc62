package nodeconfig

import (
	"context"

	"github.com/tlspu/keel/core/change/forecast"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
)

// observeAfter observes a resource on the real host, for a command that only shows the earlier steps. It omits the
// obstacles that those resolve. A resource that is in sync gets an error if they create one.
func (r *resource) observeAfter(
	ctx context.Context,
	earlier *forecast.Forecast,
	triggered bool,
) (declared, observed drift.State, err error) {
	declared, observed, err = r.target(triggered).Observe(ctx)
	if err != nil || earlier.IsEmpty() || r.step == nil {
		return declared, observed, err
	}

	if drift.Compare(declared, observed).InSync() {
		return declared, observed, r.redact(earlier.Obstacle(ctx, r.step(ctx)))
	}

	earlier.Revise(ctx, r.step(ctx), observed)

	return declared, observed, nil
}

// A single is the target for the short form of a NodeConfig, which has one resource without a name.
type single struct {
	drift.Planner

	resource *resource
	forecast *forecast.Forecast
}

// Observe leaves it to the step of a dry run whether an obstacle outlasts the earlier documents.
func (s single) Observe(ctx context.Context) (declared, observed drift.State, err error) {
	if s.forecast.IsEmpty() {
		return s.Planner.Observe(ctx)
	}

	declared, observed, err = s.resource.observeAfter(ctx, s.forecast.Clone(), false)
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

func (h *Applier) forecastStep(ctx context.Context, spec handler.Spec, objects []handler.Object) forecast.Step {
	return forecast.Step{Handler: spec.Handler, Objects: objects, Call: h.Handlers.WithUndo(nil).Call(ctx, spec)}
}
