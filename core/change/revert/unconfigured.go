package revert

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
)

// stopUnconfigured stops the services of the new packages that a rollback could not remove, so that they do not run
// without their passwords, for example. An undo keeps the configuration instead. A rollback cannot do so, because the
// configuration may be what broke the host.
func (p *Plan) stopUnconfigured(ctx context.Context, units *Units) (errs []error) {
	for _, a := range p.actions {
		if p.Mode != Rollback || !a.leavesNewPackage() {
			continue
		}

		services, err := p.newServices(ctx, a)
		if err != nil {
			errs = append(errs, fmt.Errorf("the services of %s may run without their configuration: %w", a.Object, err))
		}

		errs = append(errs, units.disable(ctx, services)...)
	}

	return errs
}

// newServices returns the full names of the units that were installed together with the action's packages.
func (p *Plan) newServices(ctx context.Context, a *Action) ([]string, error) {
	h, _ := p.Handlers.Lookup(a.Record.Reversal.Handler) // the action itself reports an unknown handler

	lister, ok := h.(handler.ServiceLister)
	if !ok {
		return nil, nil
	}

	var states []handler.ObjectState

	for _, r := range append([]*host.UndoRecord{a.Record}, a.later...) {
		for _, state := range r.Reversal.Objects {
			states = append(states, state)
		}
	}

	return lister.NewServices(ctx, p.call(ctx, a).Request, states)
}

// disable stops and disables those of the given services that are up, unless they ran before the change. It spares an
// unlisted service that another running unit needs. It returns an error for each service that it stops, because the
// user has to enable that service again.
func (u *Units) disable(ctx context.Context, services []string) (errs []error) {
	if len(services) == 0 {
		return nil
	}

	client := command.Systemd(u.Run).WithTimeout(Timeout)

	listed, err := client.Show(ctx, "ActiveState", u.Listed.All()...) // resolves aliases, such as redis for redis-server
	if err != nil {
		return []error{err}
	}

	ranBefore := func(unit string) bool { return slices.Contains(u.Active, unit) }

	for _, unit := range services {
		s, err := client.State(ctx, unit)

		isUnaffected := s.ActiveState == "inactive" || slices.ContainsFunc(s.Dependents, ranBefore)
		if ranBefore(unit) || (listed[unit] == nil && isUnaffected) {
			continue
		}

		u.started = append(slices.Clone(u.started), unit)
		u.Ran = slices.DeleteFunc(slices.Clone(u.Ran), func(other string) bool { return other == unit })

		if err := errors.Join(err, client.Do(ctx, "stop", unit), client.Do(ctx, "disable", unit)); err != nil {
			errs = append(errs, fmt.Errorf("%s may run without its configuration: %w", unit, err))
		} else {
			errs = append(errs, fmt.Errorf("stopped and disabled %s, because its package remains without its configuration: "+
				"once it is configured again, run systemctl enable --now %[1]s", unit))
		}
	}

	return errs
}
