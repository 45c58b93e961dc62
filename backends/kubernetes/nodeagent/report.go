package nodeagent

import (
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/kubernetes/nodeagent/metrics"
	"github.com/tlspu/keel/core/drift"
)

// events sends Events about NodeConfigs to operators. An Event may get lost, so nothing
// must depend on it.
type events interface {
	Event(name string, uid types.UID, kind, reason, message string)
}

// Reasons of Events, see docs/guides/monitoring.md.
const (
	reasonChanged        = "Changed"
	reasonFailed         = "Failed"
	reasonConflict       = "Conflict"
	reasonRecovered      = "Recovered"
	reasonRestartPending = "RestartPending"
)

// before is the state of an entry before a run.
type before struct {
	pending bool
	said    string
}

// emit emits Events for what a run changed. A lasting error gets one Event.
func (a *agent) emit(name string, e *entry, was before, res drift.Result) {
	if a.events == nil || e.config == nil || waits(res) {
		return
	}
	event := func(kind, reason, message string) {
		a.events.Event(name, e.config.UID, kind, reason, cut(message, v1alpha1.MaxMessage))
	}
	said := shown(res.Err)
	if res.Changed {
		event(corev1.EventTypeNormal, reasonChanged, e.did(res))
	}
	switch {
	case res.Err != nil && said != was.said && a.machine.Claims.Conflict(name) != nil:
		event(corev1.EventTypeWarning, reasonConflict, said)
	case res.Err != nil && said != was.said:
		event(corev1.EventTypeWarning, reasonFailed, said)
	case res.Err == nil && was.said != "":
		event(corev1.EventTypeNormal, reasonRecovered, "recovered")
	}
	if e.pending && !was.pending {
		event(corev1.EventTypeWarning, reasonRestartPending, "services wait for a restart that a change needs")
	}
}

// count updates metrics after a run. It includes pending restarts of deleted
// NodeConfigs, which otherwise only the log shows.
func (a *agent) count(name string, e *entry, res drift.Result, took time.Duration, now time.Time) {
	restarts := a.machine.Restarted
	a.machine.Restarted = 0
	handler := metrics.NoHandler
	if e.config != nil {
		handler = e.config.Handler
	}
	v := metrics.Run{
		NodeConfig: name, Handler: handler, Changed: res.Changed, Pending: e.pending, Took: took, End: now,
		Restarts: restarts, Result: metrics.Succeeded, Excluded: e.content != nil && e.content.Excluded,
	}
	switch {
	case waits(res):
		v.Result = metrics.Waiting
	case res.Err != nil:
		v.Result = metrics.Failed
	}
	a.metrics.Ran(v)
}

// show updates the readiness probe and the metrics of the source.
func (a *agent) show(ready bool, why error) {
	a.health.SetReady(ready, why)
	if a.woken != nil {
		a.metrics.Reachable(a.blind == nil && (a.reports == nil || a.reports.err() == nil))
		return
	}
	unread, invalid := a.source.Errors()
	n := len(unread) + len(invalid)
	if a.blind != nil {
		n++
	}
	a.metrics.SourceErrors(n)
	if ready {
		a.account()
	}
}

// account reports NodeConfigs as failed if an earlier agent reconciled them but no
// document has them, while a document is unreadable: they may be in it.
func (a *agent) account() {
	if a.unseen == nil {
		a.unseen = map[string]bool{}
		if s, ok := a.reports.(*statuses); ok {
			a.unseen = s.names()
		}
	}
	whole := a.blind == nil && a.source.Incomplete() == nil
	for name := range a.unseen {
		switch {
		case a.entries[name] != nil:
			delete(a.unseen, name) // now shown with its own results
		case whole:
			delete(a.unseen, name)
			a.metrics.Forget(name)
		default:
			a.metrics.Missing(name)
		}
	}
}
