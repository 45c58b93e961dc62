package controlplane

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/backends/jail/controlplane/cluster"
	"github.com/tlspu/keel/core/daemon"
)

func (s *server) registry() *prometheus.Registry {
	s.requests = prometheus.NewHistogramVec(prometheus.HistogramOpts{
		Name: "keel_cluster_request_duration_seconds",
		Help: "Duration of API requests.",
	}, []string{"route", "code"})

	leader := prometheus.NewDesc("keel_cluster_leader", "Whether this control plane leads.", nil, nil)
	nodes := prometheus.NewDesc("keel_cluster_nodes", "Nodes by status.", []string{"status"}, nil)
	jails := prometheus.NewDesc("keel_cluster_jails", "Jails by readiness.", []string{"ready"}, nil)
	frozen := prometheus.NewDesc("keel_cluster_moves_suspended",
		"Whether moves of jails are suspended because many nodes are unreachable.", nil, nil)
	failed := prometheus.NewDesc("keel_cluster_services_failed", "Services whose last update has failed.", nil, nil)
	degraded := prometheus.NewDesc("keel_cluster_services_degraded", "Services with too few ready replicas.", nil, nil)
	paths := prometheus.NewDesc("keel_cluster_paths_broken", "Paths between live nodes that lose jail traffic.", nil, nil)

	collect := func(out chan<- prometheus.Metric) {
		gauge := func(desc *prometheus.Desc, value int, labels ...string) {
			out <- prometheus.MustNewConstMetric(desc, prometheus.GaugeValue, float64(value), labels...)
		}

		current := s.term.Load()
		if current == nil {
			gauge(leader, 0)
			return
		}

		var nodesByStatus map[string]int
		var ready, notReady, failedServices, degradedServices, suspended, brokenPaths int

		current.peek(func(c *cluster.Cluster) {
			nodesByStatus = c.Nodes().Count()
			brokenPaths = c.Nodes().CountBrokenPaths()
			ready, notReady = c.Jails().Count()
			failedServices, degradedServices = c.Services().CountFailed()

			if c.Frozen() {
				suspended = 1
			}
		})

		gauge(leader, 1)
		gauge(jails, ready, "true")
		gauge(jails, notReady, "false")
		gauge(frozen, suspended)
		gauge(paths, brokenPaths)
		gauge(failed, failedServices)
		gauge(degraded, degradedServices)

		for _, status := range []string{clusterapi.Alive, clusterapi.Dead, clusterapi.Unknown, clusterapi.AwaitingApproval} {
			gauge(nodes, nodesByStatus[status], status)
		}
	}

	return daemon.NewRegistry(
		s.requests,
		prometheus.CollectorFunc(collect),
		prometheus.CollectorFunc(s.collectBackupMetrics),
		prometheus.CollectorFunc(s.collectHealthMetrics),
	)
}
