package manager

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/tlspu/keel/api/document"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/internal/task"
	"github.com/tlspu/keel/backends/jail/record"
	"github.com/tlspu/keel/backends/jail/volume"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/report"
	"github.com/tlspu/keel/core/wait"
)

// trialInterval is how often the agent checks a jail while an update of it is being tested
// (spec.updateTrial).
const trialInterval = 500 * time.Millisecond

// A trialPlan adds the steps of an update with spec.updateTrial: snapshot the volumes, test the new
// version in isolation, and then either let traffic in or roll back.
type trialPlan struct{ *plan }

// proceed adds the next steps of an update with spec.updateTrial. Depending on the stage, they test
// the new version, let traffic reach it, or roll it back.
func (p trialPlan) proceed() error {
	switch p.t.rec.Update.Stage {
	case record.Probing:
		return p.probe()
	case record.Admitting:
		p.admit()
		return nil
	default:
		return p.revert()
	}
}

// setStage adds a step, described by text, that applies change to the jail's update and saves the result.
func (p trialPlan) setStage(text string, change func(*record.Update)) {
	t := p.t

	p.advance("", text, func(ctx context.Context) error {
		next := t.rec
		change(&next.Update)

		if err := t.save(ctx, next); err != nil {
			return err
		}

		t.cancelCopy()
		t.skipBackoff()
		t.lastErr = nil

		return nil
	})
}

func (p trialPlan) fail(reason string) {
	p.setStage("record that the update of "+p.t.name()+" has failed", func(trial *record.Update) {
		trial.Stage = record.Reverting
		trial.Cause = document.Printable(reason)
	})
}

// prepare takes the snapshot of the jail's volumes, and then moves the trial to the stage Probing, in which the new
// version is started and tested. The jail must not exist on the host. If the snapshot fails, the new version is never
// started.
func (p trialPlan) prepare() error {
	t := p.t
	volumes := t.rec.TriedVolumes()

	done, err := p.awaitCopy("take a snapshot of the volumes of "+t.name(), func(ctx context.Context) (string, error) {
		return t.workers.volumes.Trials.Prepare(ctx, volumes)
	})

	switch {
	case !done:
		return err

	case t.copying.err != nil:
		p.fail("no snapshot could be taken: " + report.OneLine(t.copying.err))

	default:
		snapshot := t.copying.snapshot

		p.setStage("record that the trial of "+t.name()+" begins", func(trial *record.Update) {
			trial.Stage = record.Probing
			trial.Snapshot = snapshot
			trial.Since = t.Now().UTC()
		})
	}

	return nil
}

// probe starts the new version once, and waits until it has passed or failed. It repairs no drift, because a repair
// could let traffic reach the jail before the version has passed.
func (p trialPlan) probe() error {
	t := p.t

	if reason := p.failure(); reason != "" {
		p.fail(reason)
		return nil
	}

	switch {
	case t.halted() && p.seen.root.drifts():
		return p.halt() // the next agent rolls the update back
	case t.halted():
		return p.await()
	case !p.seen.root.exists():
		p.provisioning().create()
	case !p.seen.command.alive:
		p.provisioning().restart()
	case p.seen.command.recorded.drifts():
		p.provisioning().recordStarted(new(true))
	case t.hasPassed():
		p.setStage("record that the update of "+t.name()+" has passed", func(trial *record.Update) {
			trial.Stage = record.Admitting
		})
	default:
		return p.await()
	}

	return nil
}

// failure returns why the new version has failed, or "".
func (p trialPlan) failure() string {
	t := p.t
	deadline, minReady := t.rec.TrialTimes()

	// Do not count the time during which no agent was running, because nothing was probed then.
	elapsed := min(t.Now().Sub(t.rec.Update.Since).Abs(), t.Now().Sub(t.managedSince).Abs())

	switch {
	case t.run.shutdown:
		return ""
	case !t.rec.Phase.WantsRunning():
		return "the jail was stopped or restarted during the trial"
	case p.seen.command.exited:
		return t.history.lastExit.String()
	case t.rec.Phase == record.Started && !p.seen.root.exists():
		return record.TrialInterrupted
	case t.rec.Phase == record.Creating && t.lastErr != nil && !t.history.Alive:
		return "the new version could not start: " + report.OneLine(t.lastErr)
	case t.hasPassed():
		return ""
	}

	return t.currentWatch().overdue(t.Now(), elapsed, deadline, minReady)
}

func (p trialPlan) await() error {
	return &drift.Wait{Until: p.t.Now().Add(trialInterval), Reason: trialActivity(p.t.rec.Update)}
}

// trialActivity describes the trial's stage for the jail's status.
func trialActivity(trial record.Update) string {
	switch trial.Stage {
	case record.Preparing:
		return "taking a snapshot before the update"
	case record.Reverting:
		return "rolling the update back: " + trial.Cause
	default:
		return "trying the update in isolation"
	}
}

// admit adds the steps that complete an update which has passed its test: they publish the jail's
// ports, lift its network isolation, and end the trial.
func (p trialPlan) admit() {
	t := p.t

	if p.seen.command.alive {
		p.provisioning().publish("") // publish the ports before the jail is reported as ready
	}

	p.advance("", "let traffic reach "+p.host, func(ctx context.Context) error {
		if err := t.Driver.Quarantine.Lift(ctx, t.link()); err != nil {
			return err
		}

		t.history.restartsWhenPassed = t.history.restarts

		return t.save(ctx, t.rec.Passed(t.Now().UTC()))
	})
}

// revert kills the new version, restores the data, and only then returns to the previous version. If the agent crashes
// in between, the next agent restores the data again. That is harmless, because no version has run on the restored
// data.
func (p trialPlan) revert() error {
	t := p.t
	trial := t.rec.Update
	volumes := t.rec.TriedVolumes()

	if p.seen.isOnHost() {
		return p.halt()
	}

	if trial.Snapshot == "" {
		p.returnToPrevious("the update was not tried, because " + trial.Cause)
		return nil
	}

	done, err := p.awaitCopy("restore snapshot "+trial.Snapshot, func(ctx context.Context) (string, error) {
		return t.workers.volumes.Trials.Revert(ctx, trial.Snapshot, volumes)
	})

	switch {
	case !done:
		return err

	case t.rec.Phase == record.Deleting && errors.Is(t.copying.err, driver.ErrNotFound): // a retry would fail too

	case t.copying.err != nil && !backoff().Ready(t.backoff, t.Now()):
		return t.copying.err

	case t.copying.err != nil:
		p.advance("", "try the restore again", func(context.Context) error {
			t.backoff = backoff().Started(t.backoff, t.Now())
			t.cancelCopy()

			return nil
		})

		return nil
	}

	remains := "is in snapshot " + t.copying.snapshot
	if t.copying.snapshot == "" {
		remains = "was discarded for lack of space"
	}

	message := fmt.Sprintf("the update was rolled back with its data, because %s; what the new version wrote %s",
		trial.Cause, remains)

	if slices.ContainsFunc(t.rec.Spec.Spec.Volumes, func(v apijail.Volume) bool { return v.Library && !v.ReadOnly }) {
		message += ", but its libraries were not restored"
	}

	p.returnToPrevious(message)

	return nil
}

func (p trialPlan) returnToPrevious(message string) {
	t := p.t

	p.advance("", "return to the previous version of "+t.name(), func(ctx context.Context) error {
		failure := t.rec.Failing(t.rec.Update.Cause, message, "")

		if err := t.save(ctx, t.rec.Revert(failure)); err != nil {
			return err
		}

		t.cancelCopy()
		t.backoff = drift.BackoffState{}

		return nil
	})
}

// A backgroundCopy is a goroutine that takes or restores a snapshot of a jail's volumes for
// spec.updateTrial. That work may exceed the time limit of one reconciliation.
type backgroundCopy struct {
	cancel context.CancelFunc
	done   chan struct{}

	// The following fields are valid once done is closed.
	snapshot string // the name of the snapshot that was taken
	err      error
}

// awaitCopy runs work, which takes or restores a snapshot, in the background, and is called
// repeatedly to poll for its end. The first call adds the step that starts work. Later calls return
// a drift.Wait until work has ended, and then true. The result of work is in p.t.copying.
func (p trialPlan) awaitCopy(text string, work func(context.Context) (snapshot string, err error)) (done bool, err error) {
	t := p.t

	if t.copying == nil {
		p.advance("", text, func(ctx context.Context) error {
			t.mounts().UnmountVolumes(ctx) // a reboot or a failed start may have left the volumes mounted

			return t.startCopy(work)
		})

		return false, nil
	}

	select {
	case <-t.copying.done:
		return true, nil
	default:
		return false, p.await()
	}
}

func (t *target) startCopy(work func(context.Context) (string, error)) error {
	workers := t.workers
	name := t.name()

	cancelled := make(chan struct{})
	copying := &backgroundCopy{cancel: func() { close(cancelled) }, done: make(chan struct{})}

	started := workers.tasks.TryStart(func(ctx context.Context) {
		defer workers.wake(name)
		defer close(copying.done)

		ctx, cancel := context.WithTimeout(ctx, volume.CopyTimeout)
		defer cancel()

		go func() {
			_ = wait.Signal(cancelled).Wait(ctx, volume.CopyTimeout) // ends with cancelCopy, ctx or the timeout
			cancel()
		}()

		copying.err = task.Recovered(func() (err error) {
			copying.snapshot, err = work(ctx)
			return err
		})
	})

	if !started {
		return task.ErrStopped
	}

	t.copying = copying

	return nil
}

// cancelCopy cancels any background snapshot or restore of the jail's volumes, and discards its
// result.
func (t *target) cancelCopy() {
	if t.copying != nil {
		t.copying.cancel()
		t.copying = nil
	}
}

// needsCopy reports whether the background snapshot or restore for the jail's update
// (spec.updateTrial) should continue. The snapshot is abandoned if the jail is told to stay
// stopped, because an operator could then change the volumes and make the snapshot outdated.
func (t *target) needsCopy() bool {
	isPreparing := t.rec.Update.Stage == record.Preparing && !t.halted()

	if t.tearsDown() {
		return t.rec.RevertsForDeletion()
	}

	return isPreparing || t.rec.Update.Stage == record.Reverting
}
