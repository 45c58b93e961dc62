// Package metrics defines the Prometheus metrics of the node agent. The agent creates one Metrics, and records each
// finished Run in it.
//
// Cardinality is bounded: the only variable labels are the registered handlers and the
// NodeConfigs that currently select the node. No label contains a message or a parameter.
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

// NoHandler is the handler label for unknown types and orphaned restarts.
const NoHandler = "none"

// Result says how a run of a NodeConfig ended.
type Result uint8

// Results of a run. Waiting (deferred) and RebootRequired count as neither success nor failure.
const (
	Succeeded Result = iota
	Failed
	Waiting
	RebootRequired
)

// A Run is the outcome of one run of a NodeConfig.
type Run struct {
	NodeConfig string // target ID
	Handler    string // spec.type
	Result     Result
	Changed    bool // the host was modified
	Restarts   int  // verified restarts
	Pending    bool // restarts are pending after the run
	Excluded   bool // the selector does not match, so the series are removed
	UnitFailed bool // a systemd unit is failed or crash-looping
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

// Outcome is the value of the metric label that says how a write to the API server ended.
type Outcome string

// Outcomes of a write. Withheld writes were too large or rate-limited.
const (
	Done     Outcome = "done"
	Rejected Outcome = "failed"
	Withheld Outcome = "withheld"
)

// Metrics holds the registry of one agent. It is safe for concurrent use, except that
// ObserveRun and Forget must not race for the same NodeConfig.
type Metrics struct {
	registry *prometheus.Registry
	handlers []string

	runs     *prometheus.CounterVec
	failures *prometheus.CounterVec
	waits    *prometheus.CounterVec
	changes  *prometheus.CounterVec
	restarts *prometheus.CounterVec
	duration *prometheus.HistogramVec
	// The gauges by NodeConfig. unitFailed and rebootRequired have a series only while their condition is true.
	unitFailed     *prometheus.GaugeVec
	rebootRequired *prometheus.GaugeVec
	success        *prometheus.GaugeVec
	succeeded      *prometheus.GaugeVec
	pending        *prometheus.GaugeVec

	facts        prometheus.Gauge
	queue        prometheus.Gauge
	sourceErrors *prometheus.GaugeVec // a vector without labels, so that it is absent until set
	writes       *prometheus.CounterVec
	reachable    *prometheus.GaugeVec // also absent until set
}

// New registers the metrics. Counters are initialized to 0, so that increase() sees the
// first failure.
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

	gauges("keel_build_info", "Version of the running binary; always 1.", "version", "goversion").
		WithLabelValues(valid(version), runtime.Version()).Set(1)

	m.runs = counter("keel_runs_total", "Completed NodeConfig runs.", "handler")
	m.failures = counter("keel_failures_total", "Failed runs.", "handler")
	m.waits = counter("keel_waits_total", "Deferred runs.", "handler")
	m.changes = counter("keel_changes_total", "Runs that changed the host, including failed ones.", "handler")
	m.restarts = counter("keel_restarts_total", "Verified service restarts and reloads.", "handler")

	m.duration = registered.NewHistogramVec(prometheus.HistogramOpts{
		Name:    "keel_run_duration_seconds",
		Help:    "Run duration, including the wait for the host lock.",
		Buckets: buckets(),
	}, []string{"handler"})

	m.success = gauges("keel_nodeconfig_success", "1 if the last run succeeded, 0 if it failed.", "nodeconfig")
	m.succeeded = gauges("keel_nodeconfig_last_success_timestamp_seconds", "When a run last succeeded.", "nodeconfig")

	m.pending = gauges(
		"keel_nodeconfig_restart_pending",
		"1 while services must be restarted to pick up a change.",
		"nodeconfig",
	)

	m.unitFailed = gauges(
		"keel_nodeconfig_unit_failed",
		"1 while a systemd unit is failed or crash-looping, otherwise absent.",
		"nodeconfig",
	)

	m.rebootRequired = gauges(
		"keel_nodeconfig_reboot_required",
		"1 while a change needs a reboot, otherwise absent.",
		"nodeconfig",
	)

	m.facts = gauge("keel_facts_collected_timestamp_seconds",
		"When facts were last collected; 0 before the first time.")
	m.queue = gauge("keel_queue_depth", "NodeConfigs that are due, excluding deferred ones.")
	m.writes = counter("keel_api_writes_total", "Writes to the API server.", "kind", "result")
	m.reachable = gauges("keel_api_server_reachable",
		"1 if the API server is reachable and accepts writes, otherwise 0.")
	m.sourceErrors = gauges("keel_source_errors", "Unreadable files and invalid documents in the config directory.")

	registered.NewGaugeFunc(
		prometheus.GaugeOpts{Name: "go_goroutines", Help: "Number of goroutines that currently exist."},
		func() float64 { return float64(runtime.NumGoroutine()) },
	)

	m.initCounters()
	return m
}

// initCounters creates every counter series with the value 0, so that Prometheus sees its first increase.
func (m *Metrics) initCounters() {
	for _, h := range append(m.handlers, NoHandler) {
		for _, c := range []*prometheus.CounterVec{m.runs, m.failures, m.waits, m.changes, m.restarts} {
			c.WithLabelValues(h)
		}
	}

	for _, kind := range []Kind{Status, Event} {
		for _, o := range []Outcome{Done, Rejected, Withheld} {
			m.writes.WithLabelValues(string(kind), string(o))
		}
	}
}

// Handler serves /metrics.
func (m *Metrics) Handler(log *slog.Logger) http.Handler {
	return daemon.MetricsHandler(m.registry, log)
}

// buckets returns the bounds of the duration histogram, in seconds. They range from checking one file to a package
// transaction of half an hour.
func buckets() []float64 {
	return []float64{0.005, 0.025, 0.1, 0.5, 2, 10, 30, 120, 600, 1800}
}

// ObserveRun records a run. A deferred run leaves the last result unchanged.
func (m *Metrics) ObserveRun(v Run) {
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
	m.pending.WithLabelValues(name).Set(boolValue(v.Pending))

	switch v.Result {
	case Succeeded:
		m.success.WithLabelValues(name).Set(1)
		m.succeeded.WithLabelValues(name).Set(seconds(v.End))
	case Failed:
		m.success.WithLabelValues(name).Set(0)
	case RebootRequired:
		m.success.DeleteLabelValues(name)
		m.succeeded.DeleteLabelValues(name)
	case Waiting:
		return
	}

	setFlag(m.unitFailed, name, v.UnitFailed)
	setFlag(m.rebootRequired, name, v.Result == RebootRequired)
}

func setFlag(g *prometheus.GaugeVec, label string, set bool) {
	if set {
		g.WithLabelValues(label).Set(1)
	} else {
		g.DeleteLabelValues(label)
	}
}

// Forget removes the series of a deleted NodeConfig.
func (m *Metrics) Forget(nodeConfig string) {
	name := valid(nodeConfig)
	for _, g := range []*prometheus.GaugeVec{m.success, m.succeeded, m.pending, m.unitFailed, m.rebootRequired} {
		g.DeleteLabelValues(name)
	}
}

// Missing sets a NodeConfig's success metric to 0. The agent calls it for a NodeConfig that ran
// earlier but cannot be found now, for example because its file has become unreadable.
func (m *Metrics) Missing(nodeConfig string) {
	m.success.WithLabelValues(valid(nodeConfig)).Set(0)
}

// FactsCollected sets when facts were collected.
func (m *Metrics) FactsCollected(at time.Time) { m.facts.Set(max(seconds(at), 0)) }

// SetQueueDepth sets the number of NodeConfigs that are due.
func (m *Metrics) SetQueueDepth(due int) { m.queue.Set(float64(due)) }

// CountWrite counts a write to the API server.
func (m *Metrics) CountWrite(k Kind, o Outcome) {
	m.writes.WithLabelValues(string(k), string(o)).Inc()
}

// Withheld registers a function that returns how many statuses are not written because their API object would become
// too large. Call it once.
func (m *Metrics) Withheld(held func() int) {
	opts := prometheus.GaugeOpts{
		Name: "keel_statuses_withheld",
		Help: "Statuses not written because the object would be too large.",
	}

	promauto.With(m.registry).NewGaugeFunc(opts, func() float64 { return float64(held()) })
}

// SourceErrors sets the number of unreadable files and invalid documents.
func (m *Metrics) SourceErrors(n int) { m.sourceErrors.WithLabelValues().Set(float64(n)) }

// Reachable sets whether the API server is reachable and accepts writes.
func (m *Metrics) Reachable(reachable bool) {
	m.reachable.WithLabelValues().Set(boolValue(reachable))
}

// valid returns s as a valid label value.
func valid(s string) string { return strings.ToValidUTF8(s, "\uFFFD") }

func boolValue(b bool) float64 {
	if b {
		return 1
	}
	return 0
}

func seconds(t time.Time) float64 { return float64(t.UnixMilli()) / 1000 }
