package ingress

import "github.com/prometheus/client_golang/prometheus"

// Metrics returns a Prometheus collector for the readiness, errors and certificate expiry of each Ingress in the last
// Report.
func (c *Controller) Metrics() prometheus.Collector {
	describe := func(name, help string) *prometheus.Desc {
		return prometheus.NewDesc(name, help, []string{"ingress"}, nil)
	}

	ready := describe("keel_ingress_ready", "1 if the Ingress is served with a valid certificate and ready backends.")
	failing := describe("keel_ingress_failing", "1 if the Ingress has an error, such as a failed renewal.")
	expiry := describe("keel_ingress_certificate_expiry_timestamp_seconds", "When the served certificate expires.")
	number := map[bool]float64{true: 1}

	return prometheus.CollectorFunc(func(out chan<- prometheus.Metric) {
		for name, s := range c.Report().States {
			out <- prometheus.MustNewConstMetric(ready, prometheus.GaugeValue, number[s.Ready], name)
			out <- prometheus.MustNewConstMetric(failing, prometheus.GaugeValue, number[s.LastError != ""], name)

			if !s.Expires.IsZero() {
				out <- prometheus.MustNewConstMetric(expiry, prometheus.GaugeValue, float64(s.Expires.Unix()), name)
			}
		}
	})
}
