package controller

import (
	goruntime "runtime"

	"github.com/prometheus/client_golang/prometheus"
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
