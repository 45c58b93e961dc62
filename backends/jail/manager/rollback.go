package manager

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/tlspu/keel/api/document"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/internal/secret"
	"github.com/tlspu/keel/core/report"
)

// A Fallback is the stored state of an update with spec.autoRollback, until its soak period is over.
type Fallback struct {
	// Previous is the last version that worked.
	Previous *Record `json:"previous"`

	// Passed is when the new version had worked for its monitor period, or zero.
	Passed time.Time `json:"passed,omitzero"`
}

func (f *Fallback) validate(r Record) error {
	switch {
	case f == nil:
		return nil
	case f.Previous == nil || r.Spec.Spec.AutoRollback == nil:
		return errors.New("is being updated, but lacks its previous version or its autoRollback")
	default:
		return f.Previous.validate(r.name())
	}
}

// isMonitored reports whether the first failure of this version rolls it back.
func (r Record) isMonitored() bool { return r.Fallback != nil && r.Fallback.Passed.IsZero() }

// asPrevious returns what it takes to create this version again.
func (r Record) asPrevious() *Record {
	return &Record{Phase: Creating, Spec: r.Spec, Image: r.Image, Secrets: r.Secrets, Address: r.Address}
}

// fallbackFor returns the Fallback of a jail's successor, or nil.
func (e *entry) fallbackFor(next *apijail.Spec) *Fallback {
	old := e.record
	isWorking := e.status.Running && !e.watch.failsReadiness()

	var previous *Record

	switch {
	case next.AutoRollback == nil:
		return nil
	case old.isMonitored():
		previous = old.Fallback.Previous
	case old.Next != nil && old.Next.Fallback != nil:
		previous = old.Next.Fallback.Previous
	case isWorking, old.FailedUpdate != "":
		previous = old.asPrevious()
	default:
		return nil
	}

	if previous.Spec.Spec.IsStateful() && next.IsStateful() {
		return nil
	}

	return &Fallback{Previous: previous}
}

// A fallbackPlan adds the step that records the result of an update with a Fallback.
type fallbackPlan struct{ *plan }

// A verdict is the next change of a Fallback. The zero value means none.
type verdict struct {
	failure string    // why the update has failed
	passed  bool      // the monitor period or the soak period is over
	next    *Fallback // after it has passed
}

func (v verdict) isDue() bool { return v.passed || v.failure != "" }

// evaluateUpdate returns what the last observation means for the Fallback.
func (t *target) evaluateUpdate() verdict {
	fallback := t.rec.Fallback
	isStopped := t.rec.Phase == Stopped || t.run.shutdown || t.run.evicted

	if fallback == nil || t.workers == nil { // a comparison decides nothing
		return verdict{}
	}

	if t.rec.Next != nil || t.tearsDown() || isStopped || t.history.listErr != nil {
		return verdict{}
	}

	if !t.rec.isMonitored() && t.Now().Sub(fallback.Passed).Abs() > apijail.SoakPeriod {
		return verdict{passed: true}
	}

	w := t.run.watch
	if w == nil || !w.covers(t) {
		w = &watch{monitor: &monitor{}}
	}

	if t.rec.isMonitored() && t.history.Alive && !w.monitor.isPending(t.history.observed) {
		return verdict{passed: true, next: &Fallback{Previous: fallback.Previous, Passed: t.Now().UTC()}}
	}

	return verdict{failure: cmp.Or(t.startFailure(), t.healthFailure(w))}
}

// startFailure returns why the new version does not run, unless it gets another attempt.
func (t *target) startFailure() string {
	h := &t.history
	hasEnded := exited(h.Running) && t.stopping.signalled.IsZero() && t.rec.Phase != Creating

	if hasEnded && t.awaitsItsData() {
		h.excusedRun = h.Started
	}

	// After it has passed, one crash may be an accident.
	isFirstCrash := !t.rec.isMonitored() && h.restarts == h.restartsWhenPassed
	getsAnotherStart := (isFirstCrash || h.excusedRun.Equal(h.Started)) && !t.rec.staysStopped(h.Exit)

	switch {
	case t.rec.Reason != "" && !isFirstCrash:
		return t.rec.Reason
	case hasEnded && !getsAnotherStart:
		return h.lastExit.String()
	case t.rec.isMonitored() && t.rec.Phase == Creating && t.lastErr != nil && !h.Alive:
		return "it could not start: " + report.OneLine(t.lastErr)
	default:
		return ""
	}
}

// healthFailure returns why a version that runs does not work, or "".
func (t *target) healthFailure(w *watch) string {
	if !t.history.Alive {
		return ""
	}

	// Any other probe also fails while the command is starting.
	probe := t.rec.workload().ReadinessProbe()
	isFinal := probe == nil || probe.FollowsDocker()

	if isFinal && w.failsReadiness() && !t.awaitsItsData() {
		unready, _ := w.readiness()
		return unready
	}

	rollback := t.rec.Spec.Spec.AutoRollback
	observedFor := min(t.Now().Sub(t.history.Started).Abs(), t.Now().Sub(t.managedSince).Abs())

	if t.rec.isMonitored() && observedFor > rollback.Timeout()+rollback.Monitor() {
		failure := cmp.Or(w.monitor.failure.Load(), new("its probe does not return"))
		return fmt.Sprintf("it has not passed within %s: %s", rollback.Timeout(), *failure)
	}

	return ""
}

// awaitsItsData reports whether a stateful jail of the same application is just starting, such as a database that was
// updated too. A failure then says nothing about this one.
func (t *target) awaitsItsData() bool {
	application := t.rec.Spec.Metadata.Application()

	return application != "" && slices.ContainsFunc(t.registry.all(), func(other *entry) bool {
		j := other.record.Spec
		if j == nil || j.Metadata.Name == t.name() || j.Metadata.Application() != application || !j.Spec.IsStateful() {
			return false
		}

		status := other.statusAt(t.Now(), time.Time{}, false)
		isUnderWay := status.Phase == jailapi.Running || status.Phase == jailapi.Pending
		isStuck := status.Waiting || status.Unhealthy || status.Blocked || status.LastExit != nil

		return isUnderWay && !status.Ready && !isStuck
	})
}

func (p fallbackPlan) carryOut(v verdict) {
	t := p.t

	if v.passed {
		p.advance("", "record that the update of "+t.name()+" has passed", func(ctx context.Context) error {
			next := t.rec
			next.Fallback = v.next
			t.history.restartsWhenPassed = t.history.restarts

			return t.save(ctx, next)
		})

		return
	}

	p.advance("", "return to the previous version of "+t.name(), func(ctx context.Context) error {
		next := t.rec
		next.Fallback = &Fallback{Previous: t.rec.Fallback.Previous}
		next.Next = p.previous(v.failure)
		t.lastErr = nil

		return t.save(ctx, next)
	})
}

// previous returns the successor of a version that has failed.
func (p fallbackPlan) previous(failure string) *Record {
	t := p.t

	// The same deployment may have given one of its ports to another jail.
	previous := withoutPorts(*t.rec.Fallback.Previous, func(port apijail.Port) bool {
		return slices.ContainsFunc(t.registry.records(), func(other Record) bool {
			return other.name() != t.name() && slices.ContainsFunc(other.Spec.Spec.Ports, port.Conflicts)
		})
	})

	previous.FailedUpdate = document.Printable("the update was rolled back: " + failure)
	previous.HadSecrets = t.rec.HadSecrets || t.rec.Spec.Spec.Sensitive()

	// New values may be what has failed.
	stored, err := secret.Bind(&previous.Spec.Spec, t.workers.secrets.Lookup)
	if err == nil && !sameJSON(stored, previous.Secrets) {
		previous.FailedSecrets = &stored
	}

	return &previous
}
