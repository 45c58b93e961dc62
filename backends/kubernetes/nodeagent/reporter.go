package nodeagent

import (
	"context"
	"iter"
	"log/slog"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/kubernetes/nodeagent/metrics"
	"github.com/tlspu/keel/backends/kubernetes/nodeagent/status"
	"github.com/tlspu/keel/backends/nodeconfig"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
)

// Event reasons; see docs/monitoring.md#events.
const (
	eventChanged        = "Changed"
	eventFailed         = "Failed"
	eventRecovered      = "Recovered"
	eventRestartPending = "RestartPending"
	eventRebootRequired = "RebootRequired"
	eventOrphaned       = "Orphaned"
)

// eventFunc records an Event for a NodeConfig. Delivery is best effort.
type eventFunc func(name string, uid types.UID, eventType, reason, message string)

// reporter publishes outcomes as logs, Events, metrics and statuses.
type reporter struct {
	log     *slog.Logger
	store   status.Store
	event   eventFunc
	metrics *metrics.Metrics
	results *report.Results // replaces the log with --once; otherwise nil
	dryRun  bool

	history    map[string]history // by target ID
	queueDepth int
	pruned     bool // no target has been deleted since the last prune
}

// history is what the reporter remembers of earlier runs, to report only transitions.
type history struct {
	applied        revision // the last revision that converged
	lastErr        string
	restartPending bool
	orphaned       string
}

func newReporter(env plugin.Env, s settings, b *backend, m *metrics.Metrics) *reporter {
	r := &reporter{
		log:     env.Log,
		store:   b.store,
		event:   b.event,
		metrics: m,
		dryRun:  s.DryRun,
		history: map[string]history{},
	}

	if s.Once {
		r.results = &report.Results{Out: env.Out, DryRun: s.DryRun}
	}

	return r
}

// starting marks the named NodeConfig's status as Outdated if the run that is about to begin
// applies a changed ConfigMap or Secret. Such a change does not increase the NodeConfig's
// generation, so the old "Applied" status would otherwise still look current.
func (r *reporter) starting(ctx context.Context, name string, e entry) {
	if !e.managed() || len(e.resolved.DataKeys) == 0 {
		return
	}

	s, ok := r.store.Current(name)
	applied := ok && s.Reason == v1alpha1.ReasonApplied && s.ObservedGeneration == e.document.Generation
	if applied && s.TriggerDigest != e.resolved.Digest {
		s.Reason = v1alpha1.ReasonOutdated
		s.Changed = false
		s.Message = "applying changed data"
		r.store.Save(ctx, name, e.document.UID, s)
	}
}

func (r *reporter) report(ctx context.Context, o outcome) {
	prev := r.history[o.Target]
	next := history{applied: prev.applied, lastErr: o.errorMessage(), restartPending: o.restartPending}
	if o.waiting() { // not a failure to recover from
		next.lastErr = prev.lastErr
	}
	if o.converged {
		next.applied = o.revision()
	}

	next.orphaned = prev.orphaned
	if o.Err == nil {
		next.orphaned = o.orphaned()
	}

	r.history[o.Target] = next

	cause := o.cause(prev.applied)
	r.recordMetrics(o)

	if r.results != nil {
		r.results.Add(o.Result)
	} else {
		r.logOutcome(o, cause, prev)
	}

	if o.document != nil && !o.deferred() {
		r.recordEvents(o, cause, prev)
		r.store.Save(ctx, o.Target, o.document.UID, o.status(cause))
	}
}

// interrupted adds a run that a signal has cut short to the results that --once prints, if the run has started any
// step. The run gets no status, because the next agent completes it.
func (r *reporter) interrupted(res drift.Result) {
	started := slices.ContainsFunc(res.Steps, func(s drift.Outcome) bool { return !s.Skipped })
	if r.results != nil && started {
		r.results.Add(res)
	}
}

func (r *reporter) forget(id string) {
	delete(r.history, id)
	r.metrics.Forget(id)
	r.pruned = false
}

// prune removes the statuses of deleted NodeConfigs. The iterator must yield the names of all NodeConfigs that exist.
func (r *reporter) prune(existing iter.Seq[string]) {
	if !r.pruned {
		r.pruned = true
		r.store.Prune(slices.Collect(existing))
	}
}

func (r *reporter) setQueueDepth(n int) {
	r.queueDepth = max(n, 0)
	r.metrics.SetQueueDepth(r.queueDepth)
}

// logOutcome logs a run. A repeated error is logged at debug level.
func (r *reporter) logOutcome(o outcome, cause string, prev history) {
	log := r.log.With("target", o.Target, "handler", o.handler(), "changed", o.Changed, "took", o.Took)
	if cause != "" {
		log = log.With("cause", cause)
	}

	err := o.errorText()
	isNew := o.errorMessage() != prev.lastErr
	switch {
	case o.waiting() && !o.Changed:
		log.Info("revision is waiting", "reason", err)
	case o.deferred() && isNew:
		log.Info("run deferred", "err", err)
	case needsReboot(o.Err) && isNew:
		log.Warn("reboot required", "err", err)
	case o.Err != nil && isNew && !o.waiting():
		log.Error("run failed", "err", err, "restart-pending", o.restartPending)
	case r.dryRun && slices.ContainsFunc(o.Steps, func(s drift.Outcome) bool { return s.Step.Do != nil }):
		log.Info("run would change the host")
		for _, s := range o.Steps {
			log.Info("planned step", "step", s.Step.Text)
		}
	case o.Changed:
		log.Info("run changed the host")
	case o.Err == nil && prev.lastErr != "":
		log.Info("recovered")
	default:
		log.Debug("run done", "err", err)
	}
}

// recordEvents emits an Event if a run changed the host, and for each new development since the previous run, such as a
// new error or a recovery.
//
// Changed means that the run changed the host, Failed that it has a new error, and Recovered that it succeeded after a
// failure. RestartPending means that a restart is still owed, and Orphaned that an undeclared object remains. A needed
// reboot, a conflict, drift in Audit mode and a rollback have reasons of their own instead of Failed.
func (r *reporter) recordEvents(o outcome, cause string, prev history) {
	event := func(eventType, reason, message string) {
		r.event(o.Target, o.document.UID, eventType, reason, nodeconfig.Truncate(message, v1alpha1.MaxMessage))
	}

	if o.Changed {
		event(corev1.EventTypeNormal, eventChanged, o.summary(cause))
	}

	err := o.errorMessage()
	ownReasons := []v1alpha1.Reason{v1alpha1.ReasonConflict, v1alpha1.ReasonDrifted, v1alpha1.ReasonRolledBack}

	if err != prev.lastErr && !o.waiting() {
		switch {
		case o.Err == nil:
			event(corev1.EventTypeNormal, eventRecovered, "recovered")
		case needsReboot(o.Err):
			event(corev1.EventTypeWarning, eventRebootRequired, err)
		case slices.Contains(ownReasons, o.reason()):
			event(corev1.EventTypeWarning, string(o.reason()), err)
		default:
			event(corev1.EventTypeWarning, eventFailed, err)
		}
	}

	if left := o.orphaned(); o.Err == nil && left != "" && left != prev.orphaned {
		event(corev1.EventTypeWarning, eventOrphaned, left)
	}

	if o.restartPending && !prev.restartPending {
		event(corev1.EventTypeWarning, eventRestartPending, "services must be restarted to pick up a change")
	}
}

func (r *reporter) recordMetrics(o outcome) {
	r.setQueueDepth(r.queueDepth - 1)

	run := metrics.Run{
		NodeConfig: o.Target,
		Handler:    o.handler(),
		Result:     metrics.Succeeded,
		Changed:    o.Changed,
		Restarts:   o.restarts,
		Pending:    o.restartPending,
		Excluded:   o.excluded(),
		Took:       o.Took,
		End:        o.finished,
		UnitFailed: o.unitFailed(),
	}

	switch {
	case o.deferred(), o.waiting():
		run.Result = metrics.Waiting
	case needsReboot(o.Err):
		run.Result = metrics.RebootRequired
	case o.Err != nil:
		run.Result = metrics.Failed
	}

	r.metrics.ObserveRun(run)
}
