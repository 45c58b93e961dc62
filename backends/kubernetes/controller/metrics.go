package controller

import (
	"log/slog"
	"net/http"
	"runtime"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/kubernetes/internal/kubeclient"
)

// metrics of one instance, in their own registry. They are safe for concurrent use.
type metrics struct {
	registry *prometheus.Registry
	leading  prometheus.Gauge
	writes   *prometheus.CounterVec
	nodes    *prometheus.GaugeVec
}

func newMetrics(version string) *metrics {
	m := &metrics{registry: prometheus.NewRegistry()}
	registered := promauto.With(m.registry)
	registered.NewGaugeVec(prometheus.GaugeOpts{Name: "keel_build_info", Help: "1; the labels name the running binary."}, []string{"version", "goversion"}).
		WithLabelValues(version, runtime.Version()).Set(1)
	m.registry.MustRegister(prometheus.NewProcessCollector(prometheus.ProcessCollectorOpts{})) //nolint:staticcheck // package collectors, which is to replace it, links database/sql
	m.leading = registered.NewGauge(prometheus.GaugeOpts{Name: "keel_controlplane_leading", Help: "1 if this instance leads; others wait."})
	m.writes = registered.NewCounterVec(prometheus.CounterOpts{
		Name: "keel_controlplane_writes_total", Help: "Writes to API servers, by resource and result (done, failed, withheld).",
	}, []string{"resource", "result"})
	m.nodes = registered.NewGaugeVec(prometheus.GaugeOpts{
		Name: "keel_kataconfig_nodes", Help: "Selected nodes of a KataConfig, by state (ready, failed, pending).",
	}, []string{"kataconfig", "state"})
	return m
}

func (m *metrics) wrote(resource string, o kubeclient.Outcome) {
	m.writes.WithLabelValues(resource, string(o)).Inc()
}

// counted sets the numbers of a KataConfig, or removes them if there are none.
func (m *metrics) counted(name string, c *v1alpha1.NodeCounts) {
	if c == nil {
		m.nodes.DeletePartialMatch(prometheus.Labels{"kataconfig": name})
		return
	}
	for state, n := range map[string]int32{"ready": c.Ready, "failed": c.Failed, "pending": c.Pending} {
		m.nodes.WithLabelValues(name, state).Set(float64(n))
	}
}

// handler serves /metrics.
func (m *metrics) handler(log *slog.Logger) http.Handler {
	mux := http.NewServeMux()
	mux.Handle("GET /metrics", promhttp.HandlerFor(m.registry, promhttp.HandlerOpts{
		ErrorLog: slog.NewLogLogger(log.Handler(), slog.LevelError), ErrorHandling: promhttp.ContinueOnError, MaxRequestsInFlight: 4,
	}))
	return mux
}
