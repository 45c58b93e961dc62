package manager

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/tlspu/keel/api/document"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/internal/secret"
	"github.com/tlspu/keel/core/report"
)

// A Rollout is the stored state of an update with spec.update. It exists until the end of the soak period, during which
// the new version is still watched for failures.
type Rollout struct {
	// Previous is the last version that worked. It is nil if a failure cannot be rolled back.
	Previous *Record `json:"previous,omitempty"`

	// Proven is set if a surge replica of this version has passed. The jail itself then only has to become ready.
	Proven bool `json:"proven,omitempty"`

	// FirstStart is set for a jail that has no earlier version. See monitor.isUpdate.
	FirstStart bool `json:"firstStart,omitempty"`

	// Passed is the time at which the new version had worked for its minReadySeconds. It is zero until then.
	Passed time.Time `json:"passed,omitzero"`

	// Failed is set if the version has failed, and stays in place because there is no Previous.
	Failed bool `json:"failed,omitempty"`
}

func (r *Rollout) validate(record Record) error {
	switch {
	case r == nil:
		return nil
	case record.Spec.Spec.Update == nil:
		return errors.New("the jail is being updated, but its spec has no update")
	case r.Previous == nil:
		return nil
	default:
		return r.Previous.validate(record.name())
	}
}

// hasFailed reports whether the jail's update has failed and was not rolled back. r may be nil.
func (r *Rollout) hasFailed() bool { return r != nil && r.Failed }

// previous returns the jail definition to return to if the update fails, or nil. The Rollout may be
// nil.
func (r *Rollout) previous() *Record {
	if r == nil {
		return nil
	}

	return r.Previous
}

// withRollout returns a copy of r in which change has edited r.Rollout. The original Rollout is not
// modified.
func (r Record) withRollout(change func(*Rollout)) Record {
	r.Rollout = new(*r.Rollout)
	change(r.Rollout)

	return r
}

// withoutFailure returns a copy of r that no longer reports a failed update.
func (r Record) withoutFailure() Record {
	r.FailedUpdate = ""
	r.FailedOutput = ""

	return r
}

// isMonitored reports whether the jail was just updated, and has neither proved healthy nor failed
// yet. During that time, a single failure makes the update fail.
func (r Record) isMonitored() bool {
	return r.Rollout != nil && r.Rollout.Passed.IsZero() && !r.Rollout.Failed
}

// asPrevious returns the part of r that is saved for a rollback: the jail's spec, image, Secret
// values and address.
func (r Record) asPrevious() *Record {
	return &Record{Phase: Creating, Spec: r.Spec, Image: r.Image, Secrets: r.Secrets, Address: r.Address}
}

// isWorking reports whether the jail runs, and is not known to be failing. A started jail that this agent has not
// observed yet is assumed to work.
func (e *entry) isWorking() bool {
	isUnobserved := e.status.Phase == jailapi.Unknown && e.record.Phase == Started

	return isUnobserved || (e.status.Running && !e.watch.failsReadiness())
}

// lastGoodVersion returns the version that a failed update should roll back to, or nil if there is none. That is
// normally the current version, if it works. If an earlier update is still undecided, it is the version before that
// update.
func (e *entry) lastGoodVersion() *Record {
	old := e.record

	switch {
	case old.isMonitored() && old.Rollout.Previous != nil:
		return old.Rollout.Previous
	case old.Next != nil && old.Next.Rollout.previous() != nil:
		return old.Next.Rollout.Previous
	case e.isWorking(), old.FailedUpdate != "" && !old.Rollout.hasFailed():
		return old.asPrevious()
	default:
		return nil
	}
}

// dataPreventsRollback reports whether the new version may write data that the previous version does not understand.
func dataPreventsRollback(previous, next *apijail.Spec) bool {
	return previous.HasData() && next.HasData() && !next.Update.SharesVolumes()
}

// rolloutFor returns the state that tracks whether a jail's new version becomes healthy. It returns nil if nothing,
// such as a rollback, depends on that. Set isInRelease if a failure of the new version would roll back the deployment
// of the whole application.
func (e *entry) rolloutFor(next Record, isInRelease bool) *Rollout {
	spec := &next.Spec.Spec

	var previous *Record
	if spec.Update.RollsBack() {
		previous = e.lastGoodVersion()
	}

	switch {
	case previous != nil && !dataPreventsRollback(&previous.Spec.Spec, spec):
		return &Rollout{Previous: previous}
	case previous != nil, next.AwaitsSurge, next.isSurge():
		return &Rollout{}
	case isInRelease && spec.Update != nil:
		return &Rollout{FirstStart: e.record.Spec == nil}
	default:
		return nil
	}
}

// A rolloutPlan adds the step that saves whether a jail's update has succeeded, and that rolls back
// a failed update where possible.
type rolloutPlan struct{ *plan }

// A verdict says whether an updated jail has just failed, has just proved healthy, or no longer
// needs watching. The zero value means that there is no news.
type verdict struct {
	failure string // why the new version has failed
	passed  bool   // the new version has worked for its minReadySeconds
	isOver  bool   // nothing is left to observe
}

func (v verdict) isDue() bool { return v != verdict{} }

// evaluateUpdate decides from the last observation of the jail whether the new version has passed or failed, and
// returns the change to record in the Rollout.
func (t *target) evaluateUpdate() verdict {
	rollout := t.rec.Rollout
	isStopped := t.rec.Phase == Stopped || t.run.shutdown || t.run.evicted

	if rollout == nil || rollout.Failed || t.workers == nil { // a comparison decides nothing
		return verdict{}
	}

	// During a trial, only the trial judges the new version.
	if t.rec.Next != nil || t.rec.Trial != nil || t.tearsDown() || isStopped || t.history.listErr != nil {
		return verdict{}
	}

	if !t.rec.isMonitored() && t.Now().Sub(rollout.Passed).Abs() > apijail.SoakPeriod {
		return verdict{isOver: true}
	}

	// A command that has exited successfully was a job, and not a service that has crashed. Without a restart policy,
	// the two cannot be told apart until then.
	hasSucceeded := t.hasFinished() && t.history.Exit != nil && *t.history.Exit == 0
	if hasSucceeded && t.rec.Spec.Spec.Update.Request() == nil {
		return verdict{isOver: true}
	}

	if t.rec.isMonitored() && t.hasPassed() {
		return verdict{passed: true}
	}

	return verdict{failure: cmp.Or(t.startFailure(), t.healthFailure())}
}

// currentWatch returns the probe results (the watch) of the running command. If the command has just started, it
// returns an empty watch that has no results.
func (t *target) currentWatch() *watch {
	if w := t.run.watch; w != nil && w.covers(t) {
		return w
	}

	return &watch{monitor: &monitor{}}
}

// hasPassed reports whether the running command has been ready for its minReadySeconds.
func (t *target) hasPassed() bool {
	return t.history.Alive && !t.currentWatch().monitor.isPending(t.history.observed)
}

// startFailure returns why the new version is not running. It returns "" if the version is running, or if the agent
// will try to start it again.
func (t *target) startFailure() string {
	h := &t.history
	hasEnded := exited(h.Running) && t.stopping.signalled.IsZero() && t.rec.Phase != Creating

	if hasEnded && t.awaitsItsData() {
		h.excusedRun = h.Started
	}

	// Once the version has passed, a single crash may be an accident, and is tolerated.
	isFirstCrash := !t.rec.isMonitored() && h.restarts == h.restartsWhenPassed
	getsAnotherStart := (isFirstCrash || h.excusedRun.Equal(h.Started)) && !t.rec.staysStopped(h.Exit)

	switch {
	case t.rec.Reason != "" && !isFirstCrash:
		return t.rec.Reason
	case hasEnded && !getsAnotherStart:
		return h.lastExit.String()
	case t.rec.isMonitored() && t.rec.Phase == Creating && t.lastErr != nil && !h.Alive:
		return "the new version could not start: " + report.OneLine(t.lastErr)
	default:
		return ""
	}
}

// healthFailure returns why a running version is unhealthy, or "".
func (t *target) healthFailure() string {
	if !t.history.Alive {
		return ""
	}

	w := t.currentWatch()

	// Only a failure of these kinds of check is final. Any other probe also fails while the command is still starting.
	probe := t.rec.workload().ReadinessProbe()
	isFinal := probe == nil || probe.FollowsDocker()

	if isFinal && w.failsReadiness() && !t.awaitsItsData() {
		unready, _ := w.readiness()
		return unready
	}

	if !t.rec.isMonitored() {
		return ""
	}

	deadline, minReady := t.rec.updateTimes()
	observedFor := min(t.Now().Sub(t.history.Started).Abs(), t.Now().Sub(t.managedSince).Abs())

	return w.monitor.overdue(observedFor, deadline, minReady)
}

// updateTimes returns how long this version has to become ready, and how long it must then stay ready, according to
// spec.update or its defaults.
func (r Record) updateTimes() (deadline, minReady time.Duration) {
	update := cmp.Or(r.Spec.Spec.Update, &apijail.Update{})
	deadline = update.ProgressDeadline()

	// Extend the deadline to cover the probe's start period. The start period may come from the image, so the client
	// that set the deadline did not know it.
	if probe := r.workload().ReadinessProbe(); probe.FollowsDocker() {
		deadline = max(deadline, seconds(probe.StartPeriodSeconds+probe.PeriodSeconds))
	}

	return deadline, update.MinReady()
}

// awaitsItsData reports whether another jail of the same application, one that keeps data such as a
// database, is still starting. If this jail is unhealthy during that time, its own update may not
// be to blame.
func (t *target) awaitsItsData() bool {
	application := t.rec.Spec.Metadata.Application()

	return application != "" && slices.ContainsFunc(t.registry.all(), func(other *entry) bool {
		j := other.record.Spec
		if j == nil || j.Metadata.Application() != application || !j.Spec.IsStateful() {
			return false
		}

		isSameService := cmp.Or(other.record.standsInFor(), j.Metadata.Name) == cmp.Or(t.rec.standsInFor(), t.name())
		if isSameService {
			return false
		}

		status := other.statusAt(t.Now(), time.Time{}, false)
		isUnderWay := status.Phase == jailapi.Running || status.Phase == jailapi.Pending
		isStuck := status.Waiting || status.Unhealthy || status.Blocked || status.LastExit != nil

		return isUnderWay && !status.Ready && !isStuck
	})
}

func (p rolloutPlan) carryOut(v verdict) {
	t := p.t

	if v.failure != "" {
		p.fail(v.failure)
		return
	}

	p.advance("", "record that the update of "+t.name()+" has passed", func(ctx context.Context) error {
		next := t.rec.withRollout(func(rollout *Rollout) { rollout.Passed = t.Now().UTC() })
		if v.isOver {
			next.Rollout = nil
		}

		t.history.restartsWhenPassed = t.history.restarts

		return t.save(ctx, next)
	})
}

// rolledBack begins the status message of a jail whose update failed and was rolled back.
const rolledBack = "the update was rolled back: "

// fail adds the step that ends a failed update. If the Rollout has a previous version, the step rolls back to that
// version. Otherwise the failed version stays in place, and the step only records the failure.
func (p rolloutPlan) fail(reason string) {
	t := p.t
	reason = document.Printable(reason)

	if t.rec.Rollout.Previous == nil {
		p.advance("", "record that the update of "+t.name()+" has failed", func(ctx context.Context) error {
			t.workers.releases.noteFailure(ctx, t.rec, reason)

			next := t.rec.withRollout(func(rollout *Rollout) { rollout.Failed = true })
			next.FailedOutput = t.outputOfVersion(ctx)
			next.FailedUpdate = "the update has failed, and the new version stays in place: " + reason

			if next.isSurge() {
				next.FailedUpdate = reason
			}

			return t.save(ctx, next)
		})

		return
	}

	p.advance("", "return to the previous version of "+t.name(), func(ctx context.Context) error {
		// Record the failure of the release first, so that a crash of the agent cannot roll back this jail without the
		// others.
		t.workers.releases.noteFailure(ctx, t.rec, reason)

		previous := p.previous()
		previous.FailedUpdate = rolledBack + reason
		previous.FailedOutput = t.outputOfVersion(ctx)

		next := t.rec
		next.Rollout = &Rollout{Previous: t.rec.Rollout.Previous}
		next.Next = &previous
		t.lastErr = nil

		return t.save(ctx, next)
	})
}

// outputOfVersion returns the last lines that the current version has written. They may contain secrets.
func (t *target) outputOfVersion(ctx context.Context) string {
	if t.Output == nil {
		return ""
	}

	return t.Output(ctx, driver.JailName(t.name()), cmp.Or(t.history.promoted, t.managedSince))
}

// previous returns the jail definition to store in order to roll back a failed update. That is the
// definition from before the update, without any ports that other jails or an Ingress have taken since.
func (p rolloutPlan) previous() Record {
	t := p.t

	// The same deployment may have given one of the previous version's ports to another jail.
	previous := withoutPorts(*t.rec.Rollout.Previous, func(port apijail.Port) bool {
		return slices.ContainsFunc(t.registry.records(), func(other Record) bool {
			return other.name() != t.name() && slices.ContainsFunc(other.Spec.Spec.Ports, port.Conflicts)
		})
	})

	previous, _ = withoutReplacedPorts(previous, t.rec, t.Ingresses)
	previous.HadSecrets = t.rec.HadSecrets || t.rec.Spec.Spec.Sensitive()

	return previous.keepingItsSecrets(t.workers.secrets)
}

// keepingItsSecrets returns a copy of r, the jail definition that a rollback returns to, which will
// keep its old Secret values. If the store has different values, they may have caused the failure.
// They are noted in FailedSecrets, so that the agent does not automatically apply them again.
func (r Record) keepingItsSecrets(secrets *secret.Store) Record {
	stored, err := secret.Bind(&r.Spec.Spec, secrets.Lookup)
	if err == nil && !sameJSON(stored, r.Secrets) {
		r.FailedSecrets = &stored
	}

	return r
}

// FailedOutput returns the last lines of output from a jail's failed update. This is the update that the jail's status
// reports in FailedUpdate. Like the jail's log, these lines may contain secrets.
func (m *Manager) FailedOutput(name string) string {
	current, _ := m.registry.get(name)

	return current.record.latest().FailedOutput
}
