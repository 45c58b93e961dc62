package revert

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/service/rcd"
	"github.com/tlspu/keel/core/service/restart"
	"github.com/tlspu/keel/core/service/systemd"
	"github.com/tlspu/keel/core/wait"
)

// Units are the systemd units or rc.d services that depend on the restored files.
type Units struct {
	Run command.Runner
	// Listed are the units to restart or reload. Units that were stopped on purpose are skipped.
	Listed restart.Units
	// Active holds the full names of the units that must be running afterwards.
	Active   []string
	Verifier systemd.Verifier
	// BeforeRestart, if set, is called after everything else is restored, and before the first restart.
	BeforeRestart func(context.Context) error
	// Strict adds each listed unit that is restarted or reloaded to Active, so that its failure is an error. Oneshot
	// units are not added.
	Strict bool

	// Note, if set, receives a message for each listed rc.d service that is left stopped, because the service may have
	// crashed.
	Note func(text string)

	usesRC bool
	errs   []error
	// stopped are the units that the change had started, and that the plan therefore stops. If such a unit is down it
	// is not restarted, even if it is a oneshot or has failed.
	stopped []string
}

// startedBy returns the full names of the units that the recorded changes started.
func startedBy(records ...*host.UndoRecord) (units []string) {
	for _, r := range records {
		if unit, ok := strings.CutPrefix(strings.Join(r.Redo, " "), "systemctl start -- "); ok {
			units = append(units, systemd.FullName(unit))
		}
	}

	return units
}

// WithoutStopped returns the given units, except for those that the plan stops.
func (p *Plan) WithoutStopped(listed restart.Units) restart.Units {
	isStopped := func(unit string) bool {
		return slices.ContainsFunc(p.actions, func(a *Action) bool {
			return a.Acts() && slices.Contains(startedBy(a.Record), systemd.FullName(unit))
		})
	}

	return restart.Units{
		Restart: slices.DeleteFunc(slices.Clone(listed.Restart), isStopped),
		Reload:  slices.DeleteFunc(slices.Clone(listed.Reload), isStopped),
	}
}

func (u *Units) manager() restart.Manager {
	if u.usesRC {
		return rcd.Client{Run: u.Run, Timeout: Timeout}
	}

	return command.Systemd(u.Run).WithTimeout(Timeout)
}

func (u *Units) reload(ctx context.Context) error { return u.manager().DaemonReload(ctx) }

func (u *Units) note(err error) {
	if err != nil {
		u.errs = append(u.errs, err)
	}
}

// restore restarts or reloads the listed units, so that they read the restored files. It then starts any unit that must
// be running (u.Active) but is down, and verifies that the units stay up.
func (u *Units) restore(ctx context.Context) []error {
	defer wait.Announce(ctx, cmp.Or(u.Listed.String(), "start the units again"))()

	if u.BeforeRestart != nil {
		u.note(u.BeforeRestart(ctx))
	}

	touched := u.restartListedUnits(ctx)
	started := u.startActiveUnits(ctx, touched)

	verifier := u.Verifier
	for _, invocation := range started {
		if err := verifier.Await(ctx, u.manager(), invocation); err != nil {
			u.note(fmt.Errorf("%s: %w", invocation.Unit, err))
		}
	}

	return u.errs
}

// restartListedUnits restarts or reloads the listed units, and returns their full names. It skips units that were
// stopped on purpose.
func (u *Units) restartListedUnits(ctx context.Context) (touched []string) {
	client := u.manager()
	units := u.Listed

	for i, unit := range units.All() {
		s, err := client.State(ctx, unit)
		if err != nil {
			u.note(err)
			continue
		}

		reload := i >= len(units.Restart)
		nothingToReload := reload && s.Down()
		isStopped := s.Stopped() || (s.Down() && slices.Contains(u.stopped, systemd.FullName(unit)))

		if s.LoadState != "loaded" || isStopped || nothingToReload {
			u.noteStopped(unit, s)
			continue
		}

		u.note(client.ResetFailed(ctx, unit))
		err = u.refresh(ctx, unit, s, reload)

		touched = append(touched, systemd.FullName(unit))
		if u.Strict && s.Type != "oneshot" && !slices.Contains(u.Active, systemd.FullName(unit)) {
			u.Active = append(u.Active, systemd.FullName(unit))
		}

		if slices.Contains(u.Active, systemd.FullName(unit)) || s.Type == "oneshot" {
			u.note(err) // any other unit was broken before the change, so its error is ignored
		}
	}

	return touched
}

// startActiveUnits starts each unit in u.Active that is down or crash-looping. It returns the units
// that the caller must watch to see that they stay up: those it started, and those of u.Active that
// the caller has just restarted or reloaded (touched).
func (u *Units) startActiveUnits(ctx context.Context, touched []string) (started []*systemd.Invocation) {
	client := u.manager()
	verifier := u.Verifier

	for _, unit := range u.Active {
		s, err := client.State(ctx, unit)
		switch {
		case err != nil:
			// The error is recorded after the switch.
		case !s.Active() || verifier.CrashLooping(s):
			u.note(client.ResetFailed(ctx, unit))
			if s.AutoRestarting() { // a start would wait for RestartSec
				u.note(client.Do(ctx, "stop", unit))
			}

			s, err = verifier.Start(ctx, client, unit)
		case !slices.Contains(touched, unit):
			continue
		}

		if err != nil {
			u.note(fmt.Errorf("start %s: %w", unit, err))
		} else if !s.Skipped() {
			started = append(started, verifier.Track(unit, s))
		}
	}

	return started
}

func (u *Units) noteStopped(unit string, s systemd.State) {
	staysDown := s.Stopped() && !slices.Contains(u.Active, systemd.FullName(unit))

	if u.usesRC && staysDown && u.Note != nil {
		u.Note(fmt.Sprintf("%s is not running, and Keel does not start it: if it has crashed, "+
			"run service %[1]s onestart", rcd.Name(unit)))
	}
}

func (u *Units) refresh(ctx context.Context, unit string, s systemd.State, reload bool) error {
	needsRestart, err := systemd.DiesOnReload(ctx, u.manager(), s)

	switch {
	case err != nil:
		return err
	case !reload || needsRestart:
		return u.restart(ctx, unit)
	case u.usesRC:
		return u.manager().Do(ctx, "reload", unit)
	default:
		return u.manager().Do(ctx, "reload-or-restart", unit)
	}
}

func (u *Units) restart(ctx context.Context, unit string) error {
	if strings.HasSuffix(unit, ".socket") {
		service, err := u.manager().SocketService(ctx, unit)
		if err != nil {
			return err
		}

		if service != "" {
			_, err = u.Run.Run(ctx, command.Cmd{Argv: systemd.RestartSocketArgv(unit, service), Timeout: Timeout})
			return err
		}
	}

	return u.manager().Do(ctx, "restart", unit)
}
