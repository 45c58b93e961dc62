package agent

import (
	"context"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/manager"
	"github.com/tlspu/keel/core/daemon"
)

// metrics is a Prometheus collector for the phases, errors and restarts of jails. At each scrape, it computes the
// values from the results of the manager's last runs.
type metrics struct {
	manager *manager.Manager
	jails   *prometheus.Desc
	failing *prometheus.Desc
	restart *prometheus.Desc
	checked prometheus.Gauge
}

func newMetrics(k *manager.Manager) *metrics {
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

// usageTimeout limits how long one scrape may spend on measuring the jails, or on measuring the disk.
const usageTimeout = 5 * time.Second

// usageMetrics is a Prometheus collector for the CPU time, memory and disk space that each jail uses. It omits values
// that are unknown.
type usageMetrics struct {
	measure func() []jailapi.Usage
	cpu     *prometheus.Desc
	memory  *prometheus.Desc
	root    *prometheus.Desc
	volumes *prometheus.Desc
}

func newUsageMetrics(ctx context.Context, manager *manager.Manager) *usageMetrics {
	perJail := func(name, help string) *prometheus.Desc {
		return prometheus.NewDesc(name, help, []string{"jail"}, nil)
	}

	return &usageMetrics{
		measure: func() []jailapi.Usage {
			ctx, cancel := context.WithTimeout(ctx, usageTimeout)
			defer cancel()

			return manager.Usage.Latest(ctx)
		},
		cpu:    perJail("keel_jail_cpu_seconds_total", "CPU time of a jail's processes."),
		memory: perJail("keel_jail_memory_bytes", "Memory that a jail's processes use."),
		root: perJail("keel_jail_root_bytes", "Disk space used by the files that a jail has written outside "+
			"its volumes."),
		volumes: perJail("keel_jail_volume_bytes", "Disk space of a jail's volumes."),
	}
}

// Describe implements prometheus.Collector.
func (m *usageMetrics) Describe(descs chan<- *prometheus.Desc) {
	descs <- m.cpu
	descs <- m.memory
	descs <- m.root
	descs <- m.volumes
}

// Collect implements prometheus.Collector.
func (m *usageMetrics) Collect(out chan<- prometheus.Metric) {
	for _, usage := range m.measure() {
		gauge := func(desc *prometheus.Desc, bytes *int64) {
			if bytes != nil {
				out <- prometheus.MustNewConstMetric(desc, prometheus.GaugeValue, float64(*bytes), usage.Name)
			}
		}

		if usage.CPUSeconds != nil {
			out <- prometheus.MustNewConstMetric(m.cpu, prometheus.CounterValue, *usage.CPUSeconds, usage.Name)
		}

		gauge(m.memory, usage.MemoryBytes)
		gauge(m.root, usage.RootBytes)
		gauge(m.volumes, usage.VolumeBytes)
	}
}

// newDiskMetrics returns a Prometheus collector for the size and the free space of the disk that holds images, jails
// and volumes. It reports nothing if the measurement fails.
func newDiskMetrics(ctx context.Context, measure func(context.Context) (jailapi.Disk, error)) prometheus.Collector {
	size := prometheus.NewDesc("keel_disk_size_bytes", "Size of the disk for images, jails and volumes.", nil, nil)
	free := prometheus.NewDesc("keel_disk_free_bytes", "Free space on the disk for images, jails and volumes.", nil, nil)
	low := prometheus.NewDesc("keel_disk_low_bytes", "Free space below which the disk for images, "+
		"jails and volumes is reported as almost full.", nil, nil)

	return prometheus.CollectorFunc(func(out chan<- prometheus.Metric) {
		ctx, cancel := context.WithTimeout(ctx, usageTimeout)
		defer cancel()

		if disk, err := measure(ctx); err == nil {
			out <- prometheus.MustNewConstMetric(size, prometheus.GaugeValue, float64(disk.Size))
			out <- prometheus.MustNewConstMetric(free, prometheus.GaugeValue, float64(disk.Free))
			out <- prometheus.MustNewConstMetric(low, prometheus.GaugeValue, float64(disk.Threshold()))
		}
	})
}
