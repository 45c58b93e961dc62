package restart

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/service/rcd"
	"github.com/tlspu/keel/core/service/systemd"
)

// unitTimeout bounds the restart job of one unit.
const unitTimeout = 90 * time.Second

// fatalError is an error after which Verify tries no other unit.
type fatalError struct{ error }

func (e *fatalError) Unwrap() error { return e.error }

// isFatal reports whether err affects all units, so that trying the next is pointless.
func isFatal(err error) bool {
	return errors.As(err, new(*fatalError)) || errors.As(err, new(*systemd.UnreachableError))
}

// skipReason explains why a unit was not restarted. It is returned as an error, but is reported as a note and not as a
// failure.
type skipReason string

func (r skipReason) Error() string { return string(r) }

// notRunning returns the text of the note for a unit that is skipped because it is stopped.
func notRunning(reload bool) string {
	if reload {
		return "is not running, so it is not reloaded"
	}
	return "is not running, so it is not restarted"
}

const inactiveAfterRestart = "is inactive after its restart: a start condition was not met, or it exited; see journalctl"

// A restarter works through one stored list of pending restarts, and checks that the units stay up.
type restarter struct {
	Pending
	rec     *Record
	started []*systemd.Invocation // units in their stability window
	// previous is the unit that was handled before the current one. previousAt is the latest start time of the units so
	// far.
	previous   string
	previousAt time.Duration
	count      int // the number of restarted and reloaded units
}

// unit restarts the named unit, unless it has already restarted since the change, and begins to
// watch whether it stays up.
func (r *restarter) unit(ctx context.Context, name string) error {
	ctx, cancel := context.WithTimeout(ctx, unitTimeout)
	defer cancel()

	s, err := r.manager().State(ctx, name)

	// A killed run may have queued the restart already. Wait for that job, so that the unit is not restarted twice. Do
	// not wait while the old invocation is still starting: that job is not Keel's, and may hang.
	awaitsRestart := func(s systemd.State) bool {
		return s.HasJob && !s.StartedSince(r.rec.Units[name]) && s.ActiveState != "activating"
	}
	for err == nil && awaitsRestart(s) {
		if err := r.Verifier.Pause(ctx); err != nil {
			return fmt.Errorf("a systemd job for the unit is still pending, see systemctl list-jobs: %w", err)
		}

		s, err = r.manager().State(ctx, name)
	}

	if r.rec.Reload && s.Restarts > 0 {
		r.rec.Units[name] = s.InvocationID // an automatic restart may have used the old unit files
	}
	if r.outOfOrder(s) {
		r.rec.Units[name] = s.InvocationID
	}

	exited := s.ActiveState == "inactive" && !s.Succeeded()

	switch {
	case err != nil:
		return err
	case r.Final && s.LoadState == "not-found":
		return r.drop(ctx, name, skipReason("does not exist, so it is not restarted"))
	case s.Stopped() && !r.restartsInTwoSteps(name) && !r.rec.IsDown(name):
		return r.drop(ctx, name, skipReason(notRunning(false)))
	case !s.StartedSince(r.rec.Units[name]) || exited:
		if err := r.recordDependents(ctx, s); err != nil {
			return err
		}
		return r.restart(ctx, name)
	case s.Active(): // the unit may have recovered, so clear its entry in Down
		if err := r.recordDown(ctx, name, s); err != nil {
			return err
		}
	}

	return r.track(ctx, name, s, nil)
}

// outOfOrder reports whether the unit with state s must be restarted again to respect the declared
// order, because it started before a unit that is listed ahead of it.
func (r *restarter) outOfOrder(s systemd.State) bool {
	startedEarlier := 0 < s.StartedAt && s.StartedAt < r.previousAt
	// If restarting this unit also restarts its predecessor, the wrong order is unavoidable.
	restartsPrevious := slices.Contains(s.Dependents, systemd.FullName(r.previous))

	return r.ordered && s.Active() && startedEarlier && !restartsPrevious
}

// restart restarts a unit and verifies it.
func (r *restarter) restart(ctx context.Context, name string) error {
	reloaded, err := r.reload(ctx)
	if err != nil {
		return err
	}

	if reloaded && r.rec.Units[name] == "" && !r.rec.IsDown(name) {
		// The change may have created the unit. Keel does not start a unit that was not running.
		s, err := r.manager().State(ctx, name)
		if err != nil || s.Stopped() {
			dropErr := r.drop(ctx, name, skipReason(notRunning(false)))
			return cmp.Or(err, dropErr)
		}
	}

	service, err := r.activated(ctx, name)
	if err != nil {
		return err
	}

	failed := r.requestRestart(ctx, name, service)
	if failed != nil && !errors.As(failed, new(*command.ExitError)) {
		return failed // the next check shows whether the unit was restarted
	}

	s, err := r.manager().State(ctx, name)
	if err != nil {
		return errors.Join(failed, err)
	}

	if failed != nil {
		return r.afterFailedRestart(ctx, name, service, s, failed)
	}
	return r.afterRestart(ctx, name, s)
}

// afterRestart checks a unit whose restart systemctl has reported as a success.
func (r *restarter) afterRestart(ctx context.Context, name string, s systemd.State) error {
	old := r.rec.Units[name]

	switch {
	case s.StartedSince(old):
		return r.track(ctx, name, s, nil)
	case s.InvocationID == "" && s.Succeeded(), s.SubState == rcd.NoProcess, s.SubState == rcd.NoStatus:
		// The restart succeeded, but the unit has no InvocationID that could prove this to the next Verify. Drop the
		// unit now, so that it is not restarted again.
		return r.drop(ctx, name, nil)
	case s.Skipped():
		return r.drop(ctx, name, skipReason(inactiveAfterRestart))
	case s.InvocationID == "" && s.ActiveState == "inactive":
		return r.unloaded(ctx, name, s)
	case r.usesRC():
		return r.withDropHint(fmt.Errorf(
			"the service's script reported success, but a process from before the restart still runs (PID %s): "+
				"stop the service and start it again",
			strings.Join(s.LeftOver(old), ", ")))
	}

	return fmt.Errorf("systemctl reported success, but the unit, %s, still has InvocationID %q: the unit was not restarted",
		s.ActiveState, old)
}

// afterFailedRestart explains why systemctl failed to restart a unit, and records what is left to do. If the unit is a
// socket, the service argument names the service that had to be stopped for the restart. Otherwise it is empty.
func (r *restarter) afterFailedRestart(ctx context.Context, name, service string, s systemd.State, failed error) error {
	started := s.StartedSince(r.rec.Units[name])
	refusal := refused(failed)

	switch {
	case s.Defect() == systemd.BadSetting:
		return r.Verifier.Diagnose(ctx, r.manager(), name, s)
	case started && service != "" && s.ActiveState == "active":
		r.rec.Units[name] = s.InvocationID // so that the next Verify restarts both again
		if err := r.save(ctx); err != nil {
			return err
		}

		return fmt.Errorf("the unit was restarted, but %s, which had to be stopped for that, did not start again: %w",
			service, failed)
	case s.Stopped() && refusal == "": // for example, a dependency failed
		if err := r.recordDown(ctx, name, s); err != nil {
			return err
		}

		return failed
	case started:
		return r.track(ctx, name, s, failed)
	case refusal == "" && s.Result == "start-limit-hit":
		return fmt.Errorf("the unit hit its start limit and is stopped: the next attempt restarts it; "+
			"to start it now, run systemctl reset-failed -- %[1]s and systemctl start -- %[1]s: %[2]w",
			name, failed)
	case refusal == "":
		return failed
	case s.ActiveState == "inactive" || s.ActiveState == "failed":
		return r.drop(ctx, name, skipReason(notRunning(false)))
	}

	return r.withDropHint(errors.New(refusal + ", or " + r.removeHint()))
}

// requestRestart makes systemd restart the named unit. If the unit is a socket, service may name a
// service to restart with it.
func (r *restarter) requestRestart(ctx context.Context, name, service string) error {
	// Reset the start counter first. Otherwise systemd would stop a unit that has hit its start
	// limit, and not start it again.
	if !r.Plain {
		if err := r.manager().ResetFailed(ctx, name); err != nil {
			return err
		}
	}

	if service == "" {
		return r.Verifier.Do(ctx, r.manager(), "restart", name)
	}

	_, err := r.Run.Run(ctx, command.Cmd{
		Argv:    systemd.RestartSocketArgv(name, service),
		Timeout: unitTimeout,
		Finish:  true,
		Unit:    "keel-restart",
	})

	return err
}

// activated returns the service that the named socket unit activates, because the two must be
// restarted together. It returns "" if name is not a socket, or if the service is inactive.
func (r *restarter) activated(ctx context.Context, name string) (service string, err error) {
	if !strings.HasSuffix(name, ".socket") {
		return "", nil
	}

	service, err = r.manager().SocketService(ctx, name)
	if service == "" {
		return "", err
	}

	s, err := r.manager().State(ctx, service)
	// A failed service is included, because the previous restart of both may have caused the
	// failure.
	switch {
	case err != nil || s.ActiveState == "inactive":
		return "", err
	case s.LoadState == "masked" && s.ActiveState == "failed":
		return "", nil
	case s.LoadState == "masked": // the service could be stopped, but not started again
		return "", r.withDropHint(fmt.Errorf(
			"the socket's service %s, which must be restarted with it, runs although it is masked: "+
				"unmask or stop that service, or remove the socket from services",
			service))
	}

	return service, nil
}

// track begins to watch whether a restarted unit stays up, or returns an error if the unit has already failed. The last
// argument is the error of the restart job, or nil.
func (r *restarter) track(ctx context.Context, name string, s systemd.State, jobErr error) error {
	if s.Skipped() && !s.Succeeded() {
		return r.drop(ctx, name, skipReason(inactiveAfterRestart))
	}

	exited := s.ActiveState == "inactive" && !s.Succeeded() && !s.HasJob
	crashLooping := jobErr != nil && r.Verifier.CrashLooping(s)
	if s.ActiveState == "failed" || exited || crashLooping {
		failure := r.Verifier.Diagnose(ctx, r.manager(), name, s)
		return r.recordFailure(ctx, failure)
	}

	r.started = append(r.started, r.Verifier.Track(name, s))

	if s.Restarts == 0 { // ignore a crash-looping unit, or later units would be restarted after each crash
		r.previous = name
		r.previousAt = max(r.previousAt, s.StartedAt)
	}

	return nil
}

// recordFailure records a unit that did not stay up, and returns the error to report. If the unit is down, the next run
// restarts it. If systemd is restarting the unit anyway, the next run only observes it.
func (r *restarter) recordFailure(ctx context.Context, failure *systemd.UnitError) error {
	s := failure.State
	if s.ActiveState != "inactive" || s.HasJob {
		if err := r.recordDown(ctx, failure.Unit, s); err != nil {
			return err
		}

		return failure
	}

	failure.Cause = "exited and is inactive"
	if r.Final {
		return r.drop(ctx, failure.Unit, failure)
	}

	if err := r.recordDown(ctx, failure.Unit, s); err != nil {
		return err
	}

	return fmt.Errorf("%w; if the unit is meant to exit, %s", failure, r.removeHint())
}

// refused recognizes the errors with which systemd refuses to restart or reload a running unit until an operator acts,
// for example because the unit is masked. It returns the reason with advice on what to do, or "" for any other error.
func refused(failed error) string {
	exit := new(command.ExitError)
	switch {
	case !errors.As(failed, &exit):
		return ""
	case strings.Contains(exit.Stderr, " is masked"):
		return "it is masked and runs with its previous configuration: unmask or stop it"
	case strings.Contains(exit.Stderr, "may be requested by dependency only"):
		return "the unit cannot be stopped manually (RefuseManualStop=yes), so it runs with its previous " +
			"configuration: reboot the machine, or restart the unit as its package's documentation describes"
	case strings.Contains(exit.Stderr, "is not applicable"):
		return "systemd cannot reload it, so it runs with its previous configuration: list it in services to restart it instead"
	}

	return ""
}

// drop removes the named unit from the stored list of pending restarts. It returns the error from
// saving the list, or else err.
func (r *restarter) drop(ctx context.Context, name string, err error) error {
	delete(r.rec.Units, name)
	delete(r.rec.ReloadUnits, name)
	r.rec.setDown(name, false)

	if saveErr := r.save(ctx); saveErr != nil {
		return saveErr
	}

	return err
}

func (r *restarter) save(ctx context.Context) error {
	rec := *r.rec
	rec.Units = maps.Clone(rec.Units) // the journal may keep a reference to the map
	if err := r.Journal.Save(ctx, rec); err != nil {
		return &fatalError{err}
	}

	return nil
}
