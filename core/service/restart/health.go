package restart

import (
	"context"
	"errors"
	"slices"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/service/systemd"
)

// HealthField is the field name under which drift reports list failed or crash-looping units. Keel
// only reports these units, because without a configuration change a restart would fail again.
const HealthField = "units"

// health reports each broken unit as drift, with one field below HealthField. It skips the units that the change may
// stop (p.Stops). A unit that is not listed, but whose file the change writes, is reported only for a
// systemd.State.Defect.
func (p Pending) health(ctx context.Context, units Units) (declared, observed drift.State) {
	if len(units.All())+len(p.edited) == 0 || !booted(p.View) {
		return nil, nil
	}

	unlisted := slices.DeleteFunc(slices.Clone(p.edited), units.Has)

	for _, name := range append(units.All(), unlisted...) {
		if slices.Contains(p.Stops, systemd.FullName(name)) {
			continue
		}

		var value any
		s, err := command.Systemd(p.Query).State(ctx, name)
		switch {
		case errors.As(err, new(*systemd.UnreachableError)) && !units.Has(name):
			continue // a file can be managed without access to systemd
		case err != nil:
			value = drift.UnknownFrom(systemd.WithHint(err, systemd.ExecModeHint))
		case s.Defect() != "":
			value = s.Defect()
		case !units.Has(name), p.staysDown(name, s):
			continue
		case s.ActiveState == "failed":
			value = "failed"
		case p.Verifier.CrashLooping(s):
			value = "crash-looping"
		default:
			continue
		}

		path := drift.Path{HealthField, name}
		declared = append(declared, drift.Field{Path: path, Value: "active"})
		observed = append(observed, drift.Field{Path: path, Value: value})
	}

	return declared, observed
}

// healthSteps returns a step for each unit that r lists as unhealthy. The step changes nothing, and
// fails if the unit is still unhealthy. It runs after the changes of all other targets, because one
// of them may repair the unit.
func (p Pending) healthSteps(r drift.Report) (steps []drift.Step) {
	for _, f := range r {
		if !isHealthField(f) || f.Verdict != drift.Drift {
			continue
		}

		check := func(ctx context.Context) error {
			defer p.Forget()
			return p.CheckUnit(ctx, f.Path[1])
		}

		foresee := func(ctx context.Context) error {
			if p.Forecast != nil && p.Forecast.MayRepairUnit(f.Path[1]) {
				return nil // only the real run can tell
			}

			return check(ctx)
		}

		steps = append(steps, drift.Step{
			Text:     "check " + f.Path[1],
			Writes:   []drift.Path{f.Path},
			Deferred: true,
			DryRun:   foresee,
			Verify:   check,
			Do:       func(context.Context) (bool, error) { return false, nil },
		})
	}

	return steps
}

func isHealthField(f drift.Finding) bool {
	return len(f.Path) == 2 && f.Path[0] == HealthField
}

// CheckUnit returns a *systemd.UnitError if a unit is broken; see systemd.Verifier.IsBroken.
func (p Pending) CheckUnit(ctx context.Context, name string) error {
	s, err := p.manager().State(ctx, name)
	if p.Plain {
		// Plain never runs reset-failed, so the counter includes crashes from before the unit was repaired.
		s.Restarts = min(s.Restarts, 1)
	}

	if err == nil && p.Verifier.IsBroken(s) {
		return p.Verifier.Diagnose(ctx, p.manager(), name, s)
	}

	return err
}
