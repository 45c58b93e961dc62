package agent

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail"
	"github.com/tlspu/keel/core/daemon"
)

// metrics are what the last runs know, computed at each scrape.
type metrics struct {
	manager *jail.Manager
	jails   *prometheus.Desc
	failing *prometheus.Desc
	restart *prometheus.Desc
	checked prometheus.Gauge
}

func newMetrics(k *jail.Manager) *metrics {
	return &metrics{
		manager: k,
		jails:   prometheus.NewDesc("keel_jails", "Jails by phase.", []string{"phase"}, nil),
		failing: prometheus.NewDesc(
			"keel_jails_failing",
			"Jails whose last run had an error, also while they run.",
			nil,
			nil,
		),
		restart: prometheus.NewDesc(
			"keel_jail_restarts_total",
			"Restarts of a jail's command since the agent started.",
			[]string{"jail"},
			nil,
		),
		checked: prometheus.NewGauge(prometheus.GaugeOpts{
			Name: "keel_jails_checked_timestamp_seconds",
			Help: "When the agent last began to check jails.",
		}),
	}
}

// Describe implements prometheus.Collector.
func (m *metrics) Describe(descs chan<- *prometheus.Desc) {
	descs <- m.jails
	descs <- m.failing
	descs <- m.restart
}

// Collect implements prometheus.Collector.
func (m *metrics) Collect(out chan<- prometheus.Metric) {
	phases := map[jailapi.Phase]int{
		jailapi.Pending:  0,
		jailapi.Running:  0,
		jailapi.BackOff:  0,
		jailapi.Stopped:  0,
		jailapi.Deleting: 0,
		jailapi.Unknown:  0,
	}

	failing := 0
	for _, s := range m.manager.Status() {
		phases[s.Phase]++
		if s.LastError != "" {
			failing++
		}

		out <- prometheus.MustNewConstMetric(m.restart, prometheus.CounterValue, float64(s.Restarts), s.Name)
	}

	out <- prometheus.MustNewConstMetric(m.failing, prometheus.GaugeValue, float64(failing))

	for phase, n := range phases {
		out <- prometheus.MustNewConstMetric(m.jails, prometheus.GaugeValue, float64(n), string(phase))
	}
}

func (m *metrics) registry() *prometheus.Registry {
	return daemon.NewRegistry(m, m.checked)
}
