package packages

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/service/systemd"
)

// runningServices are the services of the packages that an upgrade is about to change, and that work before the
// upgrade. The packages' own scripts restart them, and usually ignore whether that succeeds.
type runningServices struct {
	client   systemd.Client
	verifier systemd.Verifier
	before   map[string]systemd.State // by unit
}

// findRunningServices omits the services that the NodeConfig lists. Keel restarts and checks those later, when the
// other resources may have adapted their configuration.
func (j *job) findRunningServices(ctx context.Context, t host.Transaction) (runningServices, error) {
	running := runningServices{
		client:   command.Systemd(j.call.Run),
		verifier: j.call.Verifier,
		before:   map[string]systemd.State{},
	}

	var upgraded []string

	for _, c := range t {
		if c.From != "" {
			upgraded = append(upgraded, c.Name)
		}
	}

	_, err := j.call.Files.Lstat("/run/systemd/system")
	if host.IsMissing(err) || j.want.upgrade == nil || upgraded == nil {
		return running, nil
	}

	units, err := servicesOf(ctx, j.call.Request, upgraded)
	if err != nil {
		return running, err
	}

	active, err := running.client.ActiveUnits(ctx)
	if err != nil {
		return running, err
	}

	for _, unit := range active {
		// The instances of getty@.service, for example, belong to the package of their template.
		template, _, isInstance := strings.Cut(unit, "@")
		isUpgraded := slices.Contains(units, unit) || (isInstance && slices.Contains(units, template+"@.service"))

		if !isUpgraded || j.isListed(unit) {
			continue
		}

		state, err := running.client.State(ctx, unit)
		if err != nil {
			return running, err
		}

		if state.Active() && !running.verifier.IsBroken(state) {
			running.before[unit] = state
		}
	}

	return running, nil
}

// isListed reports whether the NodeConfig restarts the unit with the given full name.
func (j *job) isListed(unit string) bool {
	return slices.ContainsFunc(j.call.Restarts, func(listed string) bool { return systemd.FullName(listed) == unit })
}

// verify returns an error unless each service that the upgrade has restarted stays up. A service that has stopped
// cleanly is no failure, because it may run only on demand, or the new version may no longer have it.
func (r runningServices) verify(ctx context.Context) error {
	err := r.await(ctx)
	if failure, ok := errors.AsType[*systemd.UnitError](err); ok {
		return fmt.Errorf("%s: %w", failure.Unit, err)
	}

	return err
}

func (r runningServices) await(ctx context.Context) error {
	var restarted []*systemd.Invocation

	for unit, before := range r.before {
		now, err := r.client.State(ctx, unit)

		switch {
		case err != nil:
			return err
		case now.LoadState == "not-found", now.ActiveState == "inactive":
		case now.ActiveState == "failed", now.AutoRestarting():
			return r.verifier.Diagnose(ctx, r.client, unit, now)
		case now.InvocationID != before.InvocationID:
			restarted = append(restarted, r.verifier.Track(unit, now))
		}
	}

	return r.verifier.Await(ctx, r.client, restarted...)
}
