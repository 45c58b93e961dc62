package kataagent

import (
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"github.com/tlspu/keel/core/daemon"
)

// metrics holds the agent's Prometheus metrics. They have the same names as those of 5-Spot's agent, so that existing
// alerts and dashboards keep working.
type metrics struct {
	registry *prometheus.Registry

	writes    prometheus.Counter
	corrected prometheus.Counter
	deletes   prometheus.Counter
	restarts  prometheus.Counter
	errors    prometheus.Counter
	synced    prometheus.Gauge
}

func newMetrics() *metrics {
	registry := daemon.NewRegistry()
	with := promauto.With(registry)

	counter := func(name, help string) prometheus.Counter {
		return with.NewCounter(prometheus.CounterOpts{Name: name, Help: help})
	}

	return &metrics{
		registry:  registry,
		writes:    counter("fivespot_kata_config_writes_total", "Number of drop-in writes, including drift corrections."),
		corrected: counter("fivespot_kata_config_drift_corrected_total", "Number of writes that reverted an out-of-band change."),
		deletes:   counter("fivespot_kata_config_deletes_total", "Number of times the drop-in was deleted."),
		restarts:  counter("fivespot_kata_config_restarts_total", "Number of verified service restarts."),
		errors:    counter("fivespot_kata_config_sync_errors_total", "Number of failed reconciles."),
		synced: with.NewGauge(prometheus.GaugeOpts{
			Name: "fivespot_kata_config_last_sync_timestamp_seconds",
			Help: "Unix time of the last successful reconcile, or 0.",
		}),
	}
}

// recordWrite counts a write of the drop-in. The argument is true if the write restored content that was already
// recorded as applied.
func (m *metrics) recordWrite(driftCorrection bool) {
	m.writes.Inc()
	if driftCorrection {
		m.corrected.Inc()
	}
}
