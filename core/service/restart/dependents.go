package restart

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/tlspu/keel/core/service/systemd"
)

// maxDependents bounds the search for dependent units. Nearly every unit depends on those
// of early boot.
const maxDependents = 64

// recordDependents saves the active units that systemd will stop along with a unit in
// state s. If the restart fails, systemd leaves them stopped even after the unit recovers.
func (p *restarter) recordDependents(ctx context.Context, s systemd.State) error {
	if p.Plain {
		return nil
	}

	recorded := len(p.rec.Dependents)
	seen := map[string]bool{}
	for queue := s.Dependents; len(queue) > 0 && len(seen) < maxDependents; queue = queue[1:] {
		name := queue[0]
		if seen[name] || systemd.ValidUnit(name) != nil {
			continue
		}

		seen[name] = true

		dependent, err := p.manager().State(ctx, name)
		if err != nil {
			return err
		}

		if dependent.Active() && !slices.Contains(p.rec.Dependents, name) {
			p.rec.Dependents = append(p.rec.Dependents, name)
			queue = append(queue, dependent.Dependents...)
		}
	}

	if len(p.rec.Dependents) == recorded {
		return nil
	}

	return p.save(ctx)
}

// startDependents starts and verifies the recorded dependents that are down. It also
// verifies those that are active but have crashed recently.
func (p *restarter) startDependents(ctx context.Context) error {
	var started []*systemd.Invocation
	for _, name := range p.rec.Dependents {
		state, err := p.manager().State(ctx, name)
		if err != nil {
			return err
		}
		if state.Active() && p.Verifier.CrashLooping(state) {
			started = append(started, p.Verifier.Track(name, state))
		}
		if state.LoadState != "loaded" || state.Active() || state.Skipped() {
			continue
		}

		state, err = p.Verifier.Start(ctx, p.manager(), name)
		if err != nil {
			return p.withDropHint(fmt.Errorf("start dependent unit %s: %w", name, err))
		}

		started = append(started, p.Verifier.Track(name, state))
	}

	err := p.Verifier.Await(ctx, p.manager(), started...)
	if failure, ok := errors.AsType[*systemd.UnitError](err); ok {
		return fmt.Errorf("start dependent unit %s: %w", failure.Unit, err)
	}

	return err
}
