package restart

import (
	"context"
	"slices"

	"github.com/tlspu/keel/core/service/systemd"
)

// IsDown reports whether a unit is down because of Keel's own restart or reload.
func (r Record) IsDown(name string) bool {
	return slices.Contains(r.Down, systemd.FullName(name))
}

func (r *Record) setDown(name string, down bool) {
	name = systemd.FullName(name)
	r.Down = slices.DeleteFunc(slices.Clone(r.Down), func(other string) bool { return other == name })
	if down {
		r.Down = append(r.Down, name)
	}
}

// recordDown saves whether Keel's restart or reload has left the named unit down, given its state
// s. Later runs can then tell it apart from a unit that an operator stopped on purpose.
func (r *restarter) recordDown(ctx context.Context, name string, s systemd.State) error {
	// A crash-looping unit is not recorded as down, because it becomes inactive only if an operator
	// stops it.
	failed := s.ActiveState == "failed"
	inactive := s.ActiveState == "inactive" && s.LoadState != "not-found"
	down := failed || (inactive && !s.HasJob && !s.Succeeded())
	if !down && !r.rec.IsDown(name) {
		return nil
	}
	if down {
		r.rec.Units[name] = s.InvocationID
	}

	// Failed units are recorded as down too, because reset-failed makes them look as if an operator had stopped them.
	// With Plain they are not, because that journal cannot store both the mark and the InvocationID.
	r.rec.setDown(name, down && (!failed || !r.Plain))
	return r.save(ctx)
}

// checkDown reads a unit's current state, and saves with the pending restarts whether the unit is down.
func (r *restarter) checkDown(ctx context.Context, name string) error {
	s, err := r.manager().State(ctx, name)
	if err != nil {
		return err
	}

	return r.recordDown(ctx, name, s)
}

// unloaded handles a unit that systemd dropped from memory right after its restart, so that the
// result is unknown. If the unit has start conditions, Keel assumes that they prevented the start,
// and only tells the user. Otherwise the unit must have exited, which is a failure.
func (r *restarter) unloaded(ctx context.Context, name string, s systemd.State) error {
	if !r.Plain {
		conditional, err := r.manager().HasConditions(ctx, name)
		if err != nil {
			return err
		}
		if !conditional {
			return r.track(ctx, name, s, nil)
		}
	}

	return r.drop(ctx, name, skipReason(inactiveAfterRestart))
}
