package restart

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/tlspu/keel/core/service/systemd"
)

// maxDependents bounds the search for dependent units. The limit is needed because nearly every unit depends on the
// units of early boot.
const maxDependents = 64

// recordDependents saves the list of active units that systemd will stop along with the unit s when
// s is restarted. If the restart fails, systemd leaves them stopped, so Keel needs the list to
// start them later.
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

		if dependent.Active() && !slices.Contains(r.rec.Dependents, name) {
			r.rec.Dependents = append(r.rec.Dependents, name)
			queue = append(queue, dependent.Dependents...)
		}
	}

	if len(r.rec.Dependents) == recorded {
		return nil
	}

	return r.save(ctx)
}

// startDependents starts the units that were left stopped by the restart of a unit they depend on,
// and checks that they stay up. It also checks dependents that are running but have crashed
// recently.
func (r *restarter) startDependents(ctx context.Context) error {
	var started []*systemd.Invocation
	for _, name := range r.rec.Dependents {
		state, err := r.manager().State(ctx, name)
		if err != nil {
			return err
		}
		if state.Active() && r.Verifier.CrashLooping(state) {
			started = append(started, r.Verifier.Track(name, state))
		}
		if state.LoadState != "loaded" || state.Active() || state.Skipped() {
			continue
		}

		state, err = r.Verifier.Start(ctx, r.manager(), name)
		if err != nil {
			return r.withDropHint(fmt.Errorf("start dependent unit %s: %w", name, err))
		}

		started = append(started, r.Verifier.Track(name, state))
	}

	err := r.Verifier.Await(ctx, r.manager(), started...)
	if failure, ok := errors.AsType[*systemd.UnitError](err); ok {
		return fmt.Errorf("start dependent unit %s: %w", failure.Unit, err)
	}

	return err
}
