package restart

import (
	"context"
	"errors"
	"slices"

	"github.com/tlspu/keel/core/service/systemd"
)

// maxDependents bounds the search for dependent units. The limit is needed because nearly every unit depends on the
// units of early boot.
const maxDependents = 64

// recordDependents saves the list of active units that systemd will stop along with the unit s when
// s is restarted. If the restart fails, systemd leaves them stopped, so Keel needs the list to
// start them later. The list also has the failed dependents in Pending.RanBefore.
func (r *restarter) recordDependents(ctx context.Context, s systemd.State) error {
	if r.Plain {
		return nil
	}

	recorded := len(r.rec.Dependents)
	seen := map[string]bool{}
	for queue := s.Dependents; len(queue) > 0 && len(seen) < maxDependents; queue = queue[1:] {
		name := queue[0]
		if seen[name] || systemd.ValidUnit(name) != nil {
			continue
		}

		seen[name] = true

		dependent, err := r.manager().State(ctx, name)
		if err != nil {
			return err
		}

		mustReturn := dependent.ActiveState == "failed" && slices.Contains(r.RanBefore, name)

		if (dependent.Active() || mustReturn) && !slices.Contains(r.rec.Dependents, name) {
			r.rec.Dependents = append(r.rec.Dependents, name)
			queue = append(queue, dependent.Dependents...)
		}
	}

	if len(r.rec.Dependents) == recorded {
		return nil
	}

	return r.save(ctx)
}

// verifyOthers starts the units that were left stopped by the restart of a unit they depend on, and checks the units
// whose files the change has written.
func (r *restarter) verifyOthers(ctx context.Context) error {
	verification := Verification{
		Manager:  r.manager(),
		Verifier: r.Verifier,
		Running:  r.rec.Dependents,
		Edited:   r.edited,
		Reverts:  r.Final,
	}

	err := errors.Join(verification.Run(ctx)...)
	if err != nil && len(r.rec.Dependents) > 0 {
		return r.withDropHint(err)
	}

	return err
}
