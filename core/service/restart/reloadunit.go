package restart

import (
	"context"
	"errors"
	"fmt"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/service/systemd"
)

// check returns an error if a unit is listed for both restart and reload, or is listed for reload but does not support
// it. It ignores an unreachable systemd, which is reported later, when there is something to restart.
func (p Pending) check(ctx context.Context, units Units) error {
	if len(units.Reload) == 0 {
		return nil
	}

	var errs []error
	restarted := map[string]bool{}
	for _, name := range units.Restart {
		restarted[systemd.FullName(name)] = true
	}

	for _, name := range units.Reload {
		if restarted[systemd.FullName(name)] {
			errs = append(errs, fmt.Errorf(
				"reload: %s is also listed in services, and a restart makes the reload unnecessary: "+
					"remove it from one of the two lists",
				name))
		}
	}

	if !booted(p.View) || p.DeclaresReload {
		return errors.Join(errs...)
	}

	for _, name := range units.Reload {
		// CanReload is meaningless for a masked unit. The health check reuses this query.
		s, err := command.Systemd(p.Query).State(ctx, name)
		inUse := s.ActiveState != "inactive" && s.LoadState != "masked"
		if err == nil && s.CannotReload && inUse {
			errs = append(errs, fmt.Errorf(
				"reload: systemd cannot reload %s (CanReload=no): list it in services to restart it instead",
				name))
		}
	}

	return errors.Join(errs...)
}

// skipsReload reports whether a unit is left alone because it was stopped. A failed unit is restarted instead, because
// the change may have repaired its configuration.
func skipsReload(s systemd.State) bool { return s.Down() && s.ActiveState != "failed" }

// reloadUnit reloads the named unit after a configuration change, unless someone has already
// restarted or reloaded it since. A failed reload remains pending for the next run.
func (r *restarter) reloadUnit(ctx context.Context, name string) error {
	ctx, cancel := context.WithTimeout(ctx, unitTimeout)
	defer cancel()

	s, err := r.manager().State(ctx, name)
	if err != nil {
		return err
	}
	if r.Final && s.LoadState == "not-found" {
		return r.drop(ctx, name, skipReason("does not exist, so it is not reloaded"))
	}
	if skipsReload(s) {
		return r.drop(ctx, name, skipReason(notRunning(true)))
	}

	if len(r.RanBefore) > 0 {
		if err := r.recordDependents(ctx, s); err != nil {
			return err
		}
	}

	if s.Down() {
		return r.restart(ctx, name)
	}

	before := r.rec.ReloadUnits[name]
	started := s.StartedSince(r.rec.Units[name])
	reloaded := before != "" && before != s.ActiveSince && s.ReloadResult == "success"
	if s.ActiveSince != "" && (started || reloaded) {
		return nil
	}

	needsRestart, err := systemd.DiesOnReload(ctx, r.manager(), s)
	if err != nil {
		return err
	}
	if needsRestart {
		return r.restart(ctx, name)
	}

	if _, err := r.reload(ctx); err != nil {
		return err
	}

	return r.requestReload(ctx, name, s)
}

// requestReload makes systemd reload a running unit with the state s, and begins to watch whether the unit stays up.
func (r *restarter) requestReload(ctx context.Context, name string, s systemd.State) error {
	reloader := NewReloader(r.manager(), r.Verifier, r.View, s)

	if reloader.hidesRejection() {
		// systemd records a rejected reload as a success, which the next run must not take as proof.
		r.rec.ReloadUnits[name] = ""
		if err := r.save(ctx); err != nil {
			return err
		}
	}

	err := reloader.Reload(ctx, name)
	if why := refused(err); why != "" {
		return r.withDropHint(errors.New(why + ", or remove it from reload"))
	}

	if errors.As(err, new(*command.ExitError)) {
		return errors.Join(err, r.checkDown(ctx, name))
	}
	if err != nil {
		return err
	}

	r.started = append(r.started, r.Verifier.Track(name, s))
	return r.drop(ctx, name, nil)
}
