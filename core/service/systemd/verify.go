package systemd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/tlspu/keel/core/wait"
)

const (
	// DefaultWindow is the usual value for Verifier.Window: how long a unit must stay up after its start.
	DefaultWindow = 5 * time.Second
	// pollInterval is how often a Verifier calls Interrupt, and checks a unit that is starting or has just started.
	pollInterval = 250 * time.Millisecond
	// maxPollInterval is the longest time between two checks of a unit.
	maxPollInterval = time.Second
	// startTimeout is how long a unit may take to become active. It is systemd's default.
	startTimeout = 90 * time.Second
)

// A Manager starts units and reports their state. It is a Client, or another init system that
// describes its services in systemd's terms.
type Manager interface {
	State(ctx context.Context, unit string) (State, error)
	Do(ctx context.Context, verb, unit string, flags ...string) error
}

// Verifier decides whether units are up. A successful systemctl start proves little: for
// Type=simple it only means that systemd has forked.
type Verifier struct {
	// Window is how long one invocation must stay active. If it is zero, a unit is
	// verified as soon as it is active.
	Window time.Duration
	// Interrupt, if set, is polled on the caller's goroutine during every wait. An error
	// aborts the wait and is returned to the caller.
	Interrupt func() error
	// Sensitive, if set, reports whether the log of a unit may contain secrets.
	Sensitive func(unit string) bool
}

// RecoveryPeriod returns how long a unit that has crashed repeatedly must stay up before CrashLooping stops reporting
// it.
func (v Verifier) RecoveryPeriod() time.Duration { return 6 * v.Window }

// CrashLooping reports whether systemd keeps restarting a unit. Such a unit is often active at the moment when its
// state is read, so CrashLooping also considers how recently the unit was restarted.
func (v Verifier) CrashLooping(s State) bool {
	switch {
	case s.AutoRestarting():
		return s.Result != "success"
	case s.Restarts == 0 || s.Down():
		return false
	}

	stillRecovering := s.Restarts > 1 && s.Uptime < v.RecoveryPeriod()
	return s.ActiveState == "activating" || s.Uptime < v.Window || stillRecovering
}

// IsBroken reports whether a unit has failed, is crash-looping or has a State.Defect. A unit that somebody has stopped
// is not broken.
func (v Verifier) IsBroken(s State) bool {
	return s.ActiveState == "failed" || v.CrashLooping(s) || s.Defect() != ""
}

// Invocation tracks one start of a unit, until the unit has stayed up for Verifier.Window.
type Invocation struct {
	Unit string

	state  State
	since  time.Time // the start of the window; zero until the unit is active
	stable bool
}

// Track starts the period for which a unit must stay up (Verifier.Window), given the unit's current state. Pass the
// result to Await. The periods of several units run concurrently.
func (v Verifier) Track(unit string, s State) *Invocation {
	stable := s.Succeeded() || (s.Active() && s.Defect() == "" && v.Window == 0)

	invocation := &Invocation{Unit: unit, state: s, stable: stable}
	if s.Active() {
		invocation.since = time.Now() //nolint:forbidigo // it times real waits, like a timer
	}

	return invocation
}

// Await blocks until all units have stayed active for Verifier.Window. It returns a *UnitError as soon as one fails,
// exits, is restarted automatically or has a State.Defect.
func (v Verifier) Await(ctx context.Context, manager Manager, units ...*Invocation) error {
	timeout := time.After(startTimeout + v.Window)
	units = slices.DeleteFunc(slices.Clone(units), func(i *Invocation) bool { return i.stable })
	for {
		var waiting []string
		pause := maxPollInterval

		for _, i := range units {
			if err := v.poll(ctx, manager, i); err != nil {
				return err
			}

			if !i.stable {
				waiting = append(waiting, i.Unit+" is "+i.state.ActiveState+" and did not become active")
				pause = min(pause, v.untilNextPoll(i))
			}
		}

		if waiting == nil {
			return nil
		}

		select {
		case <-timeout:
			return fmt.Errorf("%s: %w", strings.Join(waiting, "; "), context.DeadlineExceeded)
		default:
		}

		for ; pause > 0; pause -= pollInterval {
			if err := v.Pause(ctx); err != nil {
				return err
			}
		}
	}
}

// untilNextPoll grows with the time for which the unit has been up, because most crashes come early, and each poll
// starts a process. No crash is missed, since systemd keeps a unit's failure and counts its restarts.
func (v Verifier) untilNextPoll(i *Invocation) time.Duration {
	if i.since.IsZero() {
		return pollInterval
	}

	up := time.Since(i.since)

	return max(pollInterval, min(up, v.Window-up))
}

func (v Verifier) poll(ctx context.Context, manager Manager, i *Invocation) error {
	elapsed := time.Since(i.since) >= v.Window // before the query, so that the state covers the whole window
	s, err := manager.State(ctx, i.Unit)
	switch {
	case err != nil:
		return err
	case s.Defect() != "":
		return v.Diagnose(ctx, manager, i.Unit, s)
	case s.Succeeded():
		i.stable = true
	case s.AutoRestarting(), s.Restarts > i.state.Restarts:
		return v.Diagnose(ctx, manager, i.Unit, s)
	case !s.HasJob && (s.ActiveState == "failed" || s.ActiveState == "inactive"):
		return v.Diagnose(ctx, manager, i.Unit, s)
	case !s.Active() || i.since.IsZero() || s.InvocationID != i.state.InvocationID:
		// Still starting, or restarted on request, for example along with a unit that it
		// requires. The window starts over.
		*i = *v.Track(i.Unit, s)
	case elapsed:
		i.stable = true
	}

	return nil
}

// Pause waits for one poll interval. It fails if ctx is done or the wait is interrupted.
func (v Verifier) Pause(ctx context.Context) error {
	if err := wait.Sleep(ctx, pollInterval); err != nil {
		return err
	}

	if v.Interrupt == nil {
		return nil
	}

	return v.Interrupt()
}

// Do runs a verb such as "restart" on a unit, like Manager.Do. Verifier.Interrupt can abort the wait for the job, but
// the job itself then continues.
func (v Verifier) Do(ctx context.Context, manager Manager, verb, unit string) error {
	if v.Interrupt == nil {
		return manager.Do(ctx, verb, unit)
	}

	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	done := make(chan error, 1)
	go func() { done <- manager.Do(ctx, verb, unit) }()

	for {
		select {
		case err := <-done:
			return err
		case <-time.After(time.Second):
		}

		if err := v.Interrupt(); err != nil {
			cancel()
			<-done // wait for the goroutine, whose error only reports the cancellation
			return err
		}
	}
}

// Start starts a unit and returns its state, which can be passed to Track. If the start fails because the unit has
// crashed, the error is a *UnitError.
func (v Verifier) Start(ctx context.Context, manager Manager, unit string) (State, error) {
	s, err := v.launch(ctx, manager, "start", unit)
	if err == nil && s.NeedsRestart() { // starting an active unit does nothing
		return v.launch(ctx, manager, "restart", unit)
	}

	return s, err
}

func (v Verifier) launch(ctx context.Context, manager Manager, verb, unit string) (State, error) {
	failed := v.Do(ctx, manager, verb, unit)
	if failed != nil && !errors.As(failed, new(exitError)) {
		return State{}, failed
	}

	s, err := manager.State(ctx, unit)
	if err == nil && failed != nil && v.IsBroken(s) {
		return s, v.Diagnose(ctx, manager, unit, s)
	}

	return s, cmp.Or(failed, err)
}
