package nodeconfig

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/tlspu/keel/core/change/forecast"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/report"
)

// Observe implements drift.Target. It returns the fields of the resources, then the fields of the orphaned objects, and
// then the fields of the services. In a list, the paths of a resource's fields begin with the resource's name.
func (r *Run) Observe(ctx context.Context) (declared, observed drift.State, err error) {
	if r.unresolved != nil {
		return nil, nil, r.unresolved
	}

	declared, observed, err = r.observeObjects(ctx)
	if err != nil || r.restarts == nil {
		return declared, observed, err
	}

	return r.restarts.WithUnits(ctx, declared, observed)
}

// observeObjects returns the desired and the actual state of the NodeConfig's resources, including
// those that it no longer declares. Unlike Observe, it does not check the services to restart.
func (r *Run) observeObjects(ctx context.Context) (declared, observed drift.State, err error) {
	if reason := r.config.Intent.SkipReason(); reason != "" {
		declared = notCompared(reason)
	} else {
		declared, observed, err = r.observeResources(ctx)
	}

	if err != nil || r.config.Suspend {
		return declared, observed, err
	}

	want, got, err := r.inventory.observeOrphaned(ctx)

	return append(slices.Clip(declared), want...), append(slices.Clip(observed), got...), err
}

// observeResources returns the desired and the actual state of each resource. It fails if the
// NodeConfig conflicts with another one.
//
// A problem with a resource is tolerated if an earlier change in the run may fix it. For example,
// the owner of a file may not exist until an earlier resource has installed a package.
func (r *Run) observeResources(ctx context.Context) (declared, observed drift.State, err error) {
	if err := r.applier.Claims.Recheck(r.id); err != nil {
		return nil, nil, report.Invalid(err)
	}

	followsChange := !r.applier.forecast.IsEmpty() || r.inventory.prunesEarly()
	if !r.isList && !followsChange {
		return r.resources[0].observe(ctx, r.applier.forecast, false, false)
	}

	earlier := r.applier.forecast.Clone()
	if !r.isList {
		return r.resources[0].observe(ctx, earlier, true, false)
	}

	pending, err := r.triggers.pending()
	if err != nil {
		return nil, nil, err
	}

	for _, res := range r.resources {
		followsChange = followsChange || res.described.Barrier

		want, got, err := res.observe(ctx, earlier, followsChange, slices.Contains(pending, res.name))
		if err != nil {
			return nil, nil, fmt.Errorf("%s: %w", res.name, &ResourceError{res.name, err})
		}

		declared = append(declared, handler.Below(res.name, want)...)
		observed = append(observed, handler.Below(res.name, got)...)

		if drift.Compare(want, got).InSync() {
			continue
		}

		followsChange = true
		pending = append(pending, r.triggers.followers(res.name)...)

		if r.applier.env.ReadOnly {
			earlier.Add(ctx, res.forecastStep(ctx))
		}
	}

	return declared, observed, nil
}

// observe returns the desired and the actual state of one resource. followsChange says that another
// change will be made before this resource is applied. That change may fix what is wrong now, such
// as a missing user, so observe then tolerates errors.
func (r *resource) observe(
	ctx context.Context,
	earlier *forecast.Forecast,
	followsChange bool,
	triggered bool,
) (declared, observed drift.State, err error) {
	switch {
	case r.isSkipped:
		return notCompared("when is false"), nil, nil
	case r.described.Barrier:
		return nil, nil, nil
	}

	declared, observed, err = r.targetIf(triggered).Observe(ctx)
	if err == nil && !earlier.IsEmpty() {
		err = r.foresee(ctx, earlier, declared, observed)
	}

	// A plain handler cannot observe, so the run assumes that the resource is in sync once its step has succeeded.
	if r.succeeded && r.isPlain() {
		observed = declared
	}

	switch {
	case !followsChange:
		return declared, observed, err
	case err != nil: // the handler returned no fields, so one field represents the whole resource
		whole := drift.Field{Value: drift.Unknown{Kind: drift.Unset, Reason: err.Error()}}
		if r.name == "" {
			whole.Path = drift.Path{"state"}
		}

		return drift.State{whole}, nil, nil
	default:
		return declared, provisional(observed), nil
	}
}

// foresee adjusts a resource's observed state in a dry run, as if the steps in earlier had really
// run. It removes the problems that they would solve, and adds the drift that they would cause. It
// returns an error if they would make the resource fail.
func (r *resource) foresee(ctx context.Context, earlier *forecast.Forecast, declared, observed drift.State) error {
	switch found := drift.Compare(declared, observed); {
	case found.InSync():
		return r.run.config.redact(earlier.Recheck(ctx, r.forecastStep(ctx), observed))
	case found.Refusal() != nil:
		earlier.Revise(ctx, r.forecastStep(ctx), observed)
	}

	return nil
}

// provisional returns a copy of observed in which problems no longer make Keel refuse to apply the
// resource. Use it if an earlier step may still fix them, for example by creating a missing user.
// Problems of kind drift.Bug are kept.
func provisional(observed drift.State) drift.State {
	observed = slices.Clone(observed)

	for i, f := range observed {
		observed[i].Hint = cmp.Or(f.Note, f.Hint)
		observed[i].Note = ""

		if unknown, ok := f.Value.(drift.Unknown); ok && unknown.Kind != drift.Bug {
			observed[i].Value = drift.Unknown{Kind: drift.Unset, Reason: unknown.Reason}
		}
	}

	return observed
}

// notCompared returns the declared state for a NodeConfig or a resource that does not apply to the host. That state
// only gives the reason why nothing is compared.
func notCompared(reason string) drift.State {
	return drift.State{{Path: drift.Path{"spec"}, Value: drift.Skip{Reason: reason}}}
}

// Texts implements drift.Texter.
func (r *Run) Texts(ctx context.Context) drift.Texts {
	parts := map[string]drift.Texts{}

	for _, res := range r.resources {
		if !res.doesNothing() {
			parts[res.name] = drift.TextsOf(ctx, res.target)
		}
	}

	if !r.isList {
		return parts[""]
	}

	return drift.Texts{Parts: parts}
}

// Forget implements drift.Forgetter.
func (r *Run) Forget() {
	r.applier.Handlers.ForgetQueries()

	if r.unresolved == nil {
		r.inventory.load()
	}
}
