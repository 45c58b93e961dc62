// Package metrics provides the metrics of a node agent. It does not depend on the agent.
//
// No label contains a message or a parameter. The number of series is limited: the
// label handler has the names of the handlers in the binary and "none". The label
// nodeconfig has the names of the NodeConfigs that this node has now, with three series
// each.
package metrics

import (
	"log/slog"
	"net/http"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"github.com/tlspu/keel/core/daemon"
)

// NoHandler is the label for runs without a handler of the binary.
const NoHandler = "none"

// Result is the result of a run.
type Result uint8

// Waiting is neither success nor failure: the NodeConfig runs again later.
const (
	Succeeded Result = iota
	Failed
	Waiting
)

// A Run is the outcome of one run of a NodeConfig.
type Run struct {
	NodeConfig string // its name, or another ID of the agent
	Handler    string // spec.type; NoHandler if the binary does not have it
	Result     Result
	Changed    bool // something was changed on the machine
	Restarts   int  // services with a proven restart
	Pending    bool // restarts are pending after the run
	Excluded   bool // the selector does not match the node; there are no series then
	Took       time.Duration
	End        time.Time
}

// Kind is a kind of object that is written to the API server.
type Kind string

// The kinds of objects.
const (
	Status Kind = "status"
	Event  Kind = "event"
)

// Outcome is the result of a write.
type Outcome string

// Withheld means not attempted: too large, or too many.
const (
	Done     Outcome = "done"
	Refused  Outcome = "failed"
	Withheld Outcome = "withheld"
)

// Metrics are the metrics of one agent, in their own registry. All methods are safe for
// concurrent use. Do not call Ran and Forget for the same NodeConfig concurrently.
type Metrics struct {
	registry *prometheus.Registry
	handlers []string

	runs, failures, waits, changes, restarts *prometheus.CounterVec
	duration                                 *prometheus.HistogramVec
	success, succeeded, pending              *prometheus.GaugeVec

	facts, queue prometheus.Gauge
	sourceErrors *prometheus.GaugeVec // without labels, like reachable
	writes       *prometheus.CounterVec
	reachable    *prometheus.GaugeVec // without labels, so that it is absent until it is known
}

// New returns the metrics of an agent of that version with these handlers. Counters
// start at 0, so that the first failure is an increase.
func New(version string, handlers []string) *Metrics {
	m := &Metrics{registry: daemon.NewRegistry(), handlers: slices.Clone(handlers)}
	registered := promauto.With(m.registry)
	counter := func(name, help string, labels ...string) *prometheus.CounterVec {
		return registered.NewCounterVec(prometheus.CounterOpts{Name: name, Help: help}, labels)
	}
	gauges := func(name, help string, labels ...string) *prometheus.GaugeVec {
		return registered.NewGaugeVec(prometheus.GaugeOpts{Name: name, Help: help}, labels)
	}
	gauge := func(name, help string) prometheus.Gauge { return gauges(name, help).WithLabelValues() }

	gauges("keel_build_info", "1; the labels name the running binary.", "version", "goversion").
		WithLabelValues(valid(version), runtime.Version()).Set(1)

	m.runs = counter("keel_runs_total", "Runs of NodeConfigs that ended.", "handler")
	m.failures = counter("keel_failures_total", "Runs that ended with an error.", "handler")
	m.waits = counter("keel_waits_total", "Runs that were put off, which is no failure.", "handler")
	m.changes = counter("keel_changes_total", "Runs that changed something on the machine, failed or not.", "handler")
	m.restarts = counter("keel_restarts_total", "Services restarted or reloaded, and proven to have been.", "handler")
	m.duration = registered.NewHistogramVec(prometheus.HistogramOpts{
		Name: "keel_run_duration_seconds", Help: "How long runs took, including the wait for the machine's lock.", Buckets: buckets(),
	}, []string{"handler"})

	m.success = gauges("keel_nodeconfig_success", "1 if the last run succeeded, 0 if it failed.", "nodeconfig")
	m.succeeded = gauges("keel_nodeconfig_last_success_timestamp_seconds", "When a run last succeeded.", "nodeconfig")
	m.pending = gauges("keel_nodeconfig_restart_pending", "1 while services must be restarted to pick up a change.", "nodeconfig")

	m.facts = gauge("keel_facts_collected_timestamp_seconds", "When facts were last collected; 0 before the first time.")
	m.queue = gauge("keel_queue_depth", "NodeConfigs that are due and not reconciled yet; those that wait do not count.")
	m.writes = counter("keel_api_writes_total", "Writes to the API server.", "kind", "result")
	m.reachable = gauges("keel_api_server_reachable", "1 while the API server answers and takes results, 0 while it does not.")
	m.sourceErrors = gauges("keel_source_errors", "Files and documents of the directory that are not readable as NodeConfigs.")
	registered.NewGaugeFunc(prometheus.GaugeOpts{Name: "go_goroutines", Help: "Number of goroutines that currently exist."},
		func() float64 { return float64(runtime.NumGoroutine()) })

	for _, h := range append(m.handlers, NoHandler) {
		for _, c := range []*prometheus.CounterVec{m.runs, m.failures, m.waits, m.changes, m.restarts} {
			c.WithLabelValues(h)
		}
	}
	for _, kind := range []Kind{Status, Event} {
		for _, o := range []Outcome{Done, Refused, Withheld} {
			m.writes.WithLabelValues(string(kind), string(o))
		}
	}
	return m
}

// Handler serves /metrics.
func (m *Metrics) Handler(log *slog.Logger) http.Handler {
	return daemon.MetricsHandler(m.registry, log)
}

// buckets range from checking one file to a package transaction of half an hour.
func buckets() []float64 {
	return []float64{0.005, 0.025, 0.1, 0.5, 2, 10, 30, 120, 600, 1800}
}

// Ran counts a run. A waiting run does not change the last result of the NodeConfig.
func (m *Metrics) Ran(v Run) {
	h := v.Handler
	if !slices.Contains(m.handlers, h) {
		h = NoHandler
	}
	m.runs.WithLabelValues(h).Inc()
	m.duration.WithLabelValues(h).Observe(v.Took.Seconds())
	if v.Changed {
		m.changes.WithLabelValues(h).Inc()
	}
	m.restarts.WithLabelValues(h).Add(float64(max(v.Restarts, 0)))
	switch v.Result {
	case Failed:
		m.failures.WithLabelValues(h).Inc()
	case Waiting:
		m.waits.WithLabelValues(h).Inc()
	}

	if v.Excluded {
		m.Forget(v.NodeConfig)
		return
	}
	name := valid(v.NodeConfig)
	m.pending.WithLabelValues(name).Set(truth(v.Pending))
	switch v.Result {
	case Succeeded:
		m.success.WithLabelValues(name).Set(1)
		m.succeeded.WithLabelValues(name).Set(seconds(v.End))
	case Failed:
		m.success.WithLabelValues(name).Set(0)
	}
}

// Forget removes the series of a deleted NodeConfig.
func (m *Metrics) Forget(nodeConfig string) {
	name := valid(nodeConfig)
	for _, g := range []*prometheus.GaugeVec{m.success, m.succeeded, m.pending} {
		g.DeleteLabelValues(name)
	}
}

// Missing reports a managed NodeConfig as failed because it is now unreadable.
func (m *Metrics) Missing(nodeConfig string) { m.success.WithLabelValues(valid(nodeConfig)).Set(0) }

// FactsCollected sets when facts were collected.
func (m *Metrics) FactsCollected(at time.Time) { m.facts.Set(max(seconds(at), 0)) }

// Queue sets how many NodeConfigs are due and did not run yet.
func (m *Metrics) Queue(due int) { m.queue.Set(float64(due)) }

// Wrote counts a write to the API server.
func (m *Metrics) Wrote(k Kind, o Outcome) { m.writes.WithLabelValues(string(k), string(o)).Inc() }

// Withheld registers a function that returns the number of withheld statuses. Call it
// once.
func (m *Metrics) Withheld(held func() int) {
	promauto.With(m.registry).NewGaugeFunc(
		prometheus.GaugeOpts{Name: "keel_statuses_withheld", Help: "Statuses that are not written because there is no room for them."},
		func() float64 { return float64(held()) })
}

// SourceErrors sets the number of unreadable files and invalid documents in the
// directory. The metric exists only after the first call, which an agent of an API
// server never makes.
func (m *Metrics) SourceErrors(n int) { m.sourceErrors.WithLabelValues().Set(float64(n)) }

// Reachable sets whether the API server answers and accepts results. The metric exists
// only after the first call, which an agent of a directory never makes.
func (m *Metrics) Reachable(answers bool) { m.reachable.WithLabelValues().Set(truth(answers)) }

// valid returns s as a valid label value.
func valid(s string) string { return strings.ToValidUTF8(s, "\uFFFD") }

func truth(b bool) float64 {
	if b {
		return 1
	}
	return 0
}

func seconds(t time.Time) float64 { return float64(t.UnixMilli()) / 1000 }
