package controller

import (
	"context"
	goruntime "runtime"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	ctrl "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/kubernetes/rollout"
)

func newBuildInfo(version string) prometheus.Collector {
	return prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name:        "keel_build_info",
		Help:        "Always 1. The labels identify the running binary.",
		ConstLabels: prometheus.Labels{"version": version, "goversion": goruntime.Version()},
	}, func() float64 { return 1 })
}

func newKataNodesGauge() *prometheus.GaugeVec {
	return prometheus.NewGaugeVec(prometheus.GaugeOpts{
		Name: "keel_kataconfig_nodes",
		Help: "Number of nodes selected by a KataConfig, by state (ready, failed, pending).",
	}, []string{"kataconfig", "state"})
}

// newRolloutCollector returns a collector that exports the start time and state of each unfinished rollout. It reads
// from the manager's cache, and exports nothing unless this replica is the leader.
func newRolloutCollector(ctx context.Context, mgr ctrl.Manager) prometheus.Collector {
	desc := prometheus.NewDesc(
		"keel_rollout_start_time_seconds",
		"When nodes began to wait for a revision, by the state of its rollout. Absent once all nodes have it.",
		[]string{"nodeconfig", "state"},
		nil,
	)

	return prometheus.CollectorFunc(func(metrics chan<- prometheus.Metric) {
		select {
		case <-mgr.Elected():
		default:
			return // only the leader reports
		}

		ctx, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()

		var policy v1alpha1.RolloutPolicy
		var configs v1alpha1.NodeConfigList
		c := mgr.GetClient()

		if c.Get(ctx, client.ObjectKey{Name: v1alpha1.RolloutPolicyName}, &policy) != nil {
			return
		}
		if c.List(ctx, &configs, client.UnsafeDisableDeepCopy) != nil {
			return
		}

		var kataConfigs v1alpha1.KataConfigList
		if c.List(ctx, &kataConfigs, client.UnsafeDisableDeepCopy) != nil {
			return
		}

		for i := range kataConfigs.Items {
			configs.Items = append(configs.Items, *kataConfigs.Items[i].RolloutSubject())
		}

		for _, nc := range configs.Items {
			if progress := rollout.Progress(&policy, &nc); progress != nil {
				start := float64(progress.StartTime.Unix())
				state := string(progress.State)
				metrics <- prometheus.MustNewConstMetric(desc, prometheus.GaugeValue, start, nc.Name, state)
			}
		}
	})
}
