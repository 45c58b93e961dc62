package manager

import (
	"cmp"
	"context"
	"fmt"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/tlspu/keel/api/clusterapi"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/record"
	"github.com/tlspu/keel/core/wait"
)

// A monitor decides whether a newly deployed jail is healthy. It runs the jail's probes every
// second, in addition to their regular schedule, so that an update gets its answer quickly. The
// jail passes once all probes have kept succeeding for the duration in the period field.
//
// The result is used for spec.update, for spec.updateTrial, and for rollouts in a cluster.
type monitor struct {
	period time.Duration

	// isUpdate lets the monitor declare the command ready. On a first start, the command has to become ready on the
	// regular schedule instead, because a database may pass its check while it is still being initialized.
	isUpdate bool

	passed  atomic.Pointer[time.Time]
	failure atomic.Pointer[string] // the most recent failure of a probe, or nil
}

// newMonitor returns a monitor that probes a jail's new version every second, or nil if nothing depends on whether that
// version becomes healthy.
func newMonitor(r record.Record) *monitor {
	labels := r.Spec.Metadata.Labels
	update := r.Spec.Spec.Update

	switch period, err := time.ParseDuration(labels[clusterapi.MonitorLabel]); {
	case r.Update.Stage == record.Probing:
		_, minReady := r.TrialTimes()

		return &monitor{period: minReady, isUpdate: true}
	case err == nil:
		return &monitor{period: period, isUpdate: labels[clusterapi.UpdateLabel] != ""}
	case r.Update.IsWatched() && !r.Update.Proven, r.Update.Stage == record.Stuck:
		return &monitor{period: update.MinReady(), isUpdate: !r.Update.FirstStart}
	case r.Update.IsWatched(), update != nil && r.HasFailure():
		return &monitor{isUpdate: true}
	default:
		return nil
	}
}

// isPending reports whether a newly deployed jail has yet to prove healthy. That takes two things:
// its probes have passed, and its command was still running afterwards. seen is when the command
// was last found running. A nil monitor is never pending.
func (m *monitor) isPending(seen time.Time) bool {
	if m == nil {
		return false
	}

	passed := m.passed.Load()

	return passed == nil || seen.Before(*passed)
}

// overdue returns why the watched command has missed its deadline, or "" if the command may still pass. The command must
// become ready within the deadline, and then stay ready for minReady. It therefore gets the sum of both durations.
func (w *watch) overdue(now time.Time, elapsed, deadline, minReady time.Duration) string {
	elapsed, deadline = w.migration.extend(now, elapsed, deadline)
	if elapsed <= deadline+minReady {
		return ""
	}

	return fmt.Sprintf("the new version did not become ready within %s: %s", deadline, w.monitor.lastFailure())
}

func (m *monitor) lastFailure() string {
	return *cmp.Or(m.failure.Load(), new("the probe has not returned a result"))
}

const (
	// monitorInterval is the usual time between two probes of a new version.
	monitorInterval = time.Second

	// For startupPeriod after its start, a new version that does not answer yet is probed every startupInterval. A
	// release waits for two starts, and would otherwise lose up to a second at each.
	startupPeriod   = 5 * time.Second
	startupInterval = 100 * time.Millisecond
)

func (m *monitor) run(ctx context.Context, p *prober, w *watch) {
	readiness := cmp.Or(w.record.Workload().ReadinessProbe(), &apijail.Probe{})
	threshold := cmp.Or(readiness.FailureThreshold, apijail.DefaultProbeFailureThreshold)

	var healthySince time.Time
	var failures int

	for delay := p.remaining(w, seconds(readiness.InitialDelaySeconds)); wait.Sleep(ctx, delay) == nil; {
		delay = monitorInterval

		unready, _ := w.readiness()
		if unready != "" && readiness.HasAction() && !m.isUpdate && m.failure.Load() == nil {
			continue
		}

		began := p.options.Now()
		err := m.checkReadiness(ctx, p, w)
		failures++

		switch {
		case err == nil:
			failures = 0
			w.unready.Store(new(""))
			err = m.checkLiveness(ctx, p, w)
		case unready == "" && failures >= threshold:
			w.unready.Store(new(err.Error()))
		}

		if err != nil {
			healthySince = time.Time{}
			m.failure.Store(new(err.Error()))
		} else if healthySince.IsZero() {
			healthySince = began
		}

		hasPassed := err == nil && began.Sub(healthySince) >= m.period
		if hasPassed {
			m.passed.Store(&began)
		}

		p.workers.wake(w.record.Name()) // so that the worker notices an exit at once

		switch {
		case hasPassed:
			return
		case err == nil:
			delay = min(delay, m.period-p.options.Now().Sub(healthySince)) // the last probe falls on the period's end
		case m.isUpdate && p.remaining(w, startupPeriod) > 0:
			delay = startupInterval
		}
	}
}

func (*monitor) checkReadiness(ctx context.Context, p *prober, w *watch) error {
	if err := w.migration.check(ctx, p, w); err != nil {
		return err
	}

	check := w.record.Workload().ReadinessProbe()
	visit := w.record.Spec.Spec.Update.Request()

	// Also probe the port that visitors use. A health check may pass although the program does not listen on that port.
	port, _ := strconv.Atoi(w.record.Spec.Metadata.Labels[clusterapi.NewPortLabel]) // 0 if the label is absent

	isOnTrial := w.record.Update.Stage == record.Probing
	hasAnswered := isOnTrial && p.workers.releases.TermsFor(w.record.Version, w.record).IsSite

	switch {
	case visit == nil, isOnTrial && !p.options.ReachesIsolated():
	case check == nil, hasAnswered: // after a trial, it would be too late to find that only the health check works
		asVisitor := &apijail.Probe{HTTPGet: visit, TimeoutSeconds: visitTimeoutSeconds}
		if err := p.probeBetweenPauses(ctx, w, asVisitor); err != nil {
			return w.visitError(err)
		}
	default:
		port = visit.Port
	}

	if port != 0 {
		listens := &apijail.Probe{TCPSocket: &apijail.TCPSocketAction{Port: port}}
		if err := p.probeBetweenPauses(ctx, w, listens); err != nil {
			return w.readinessError(err)
		}
	}

	if check == nil {
		return nil
	}

	return w.readinessError(p.probeBetweenPauses(ctx, w, check))
}

// visitError wraps the error of a request that imitates a visitor.
func (w *watch) visitError(err error) error {
	if w.record.Workload().ReadinessProbe() == nil {
		return w.readinessError(err)
	}

	return fmt.Errorf("a visitor's request failed: %w", err)
}

// checkLiveness runs the liveness probe once. A failure does not restart the command, because the monitor probes more
// often than the spec asks for. Only the probe's regular schedule may cause a restart. The probe does not run during a
// trial, so that it cannot interrupt a long migration.
func (*monitor) checkLiveness(ctx context.Context, p *prober, w *watch) error {
	check := w.record.Spec.Spec.LivenessProbe
	if check == nil || w.record.Update.Stage == record.Probing {
		return nil
	}

	if err := p.probeBetweenPauses(ctx, w, check); err != nil {
		return fmt.Errorf("liveness probe failed: %w", err)
	}

	return nil
}
