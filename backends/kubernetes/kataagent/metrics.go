package kataagent

import (
	"log/slog"
	"net/http"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
	"github.com/prometheus/client_golang/prometheus/promhttp"
)

// metrics have the names of 5-Spot's, so that its alerts and dashboards work.
type metrics struct {
	registry *prometheus.Registry

	writes, corrected, deletes, restarts, errors prometheus.Counter
	synced                                       prometheus.Gauge
}

func newMetrics() *metrics {
	registry := prometheus.NewRegistry()
	with := promauto.With(registry)
	counter := func(name, help string) prometheus.Counter {
		return with.NewCounter(prometheus.CounterOpts{Name: "fivespot_kata_config_" + name, Help: help})
	}
	registry.MustRegister(prometheus.NewProcessCollector(prometheus.ProcessCollectorOpts{})) //nolint:staticcheck // package collectors, which is to replace it, links database/sql
	return &metrics{
		registry:  registry,
		writes:    counter("writes_total", "Writes of the file on the host: new content, and corrected drift."),
		corrected: counter("drift_corrected_total", "Writes of content that was applied before: somebody had changed the file."),
		deletes:   counter("deletes_total", "Removals of the file from the host."),
		restarts:  counter("restarts_total", "Restarts of the service that were proven."),
		errors:    counter("sync_errors_total", "Runs that failed."),
		synced: with.NewGauge(prometheus.GaugeOpts{
			Name: "fivespot_kata_config_last_sync_timestamp_seconds", Help: "When a whole run last succeeded; 0 before the first time.",
		}),
	}
}

// wrote counts a write. again says that the content was applied before.
func (m *metrics) wrote(again bool) {
	m.writes.Inc()
	if again {
		m.corrected.Inc()
	}
}

// handler serves /metrics.
func (m *metrics) handler(log *slog.Logger) http.Handler {
	const scrapes = 4 // at the same time
	mux := http.NewServeMux()
	mux.Handle("GET /metrics", promhttp.HandlerFor(m.registry, promhttp.HandlerOpts{
		ErrorLog: slog.NewLogLogger(log.Handler(), slog.LevelError), ErrorHandling: promhttp.ContinueOnError, MaxRequestsInFlight: scrapes,
	}))
	return mux
}
