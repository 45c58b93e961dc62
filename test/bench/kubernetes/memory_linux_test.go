package kubernetes

import (
	"flag"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/tlspu/keel/test/support/kubetest"
)

var passes = flag.Int("passes", 30, "runs of each NodeConfig before memory is measured, ten seconds each")

// managedConfigs is the number of NodeConfigs, of about 500 bytes each.
const managedConfigs = 200

// fill creates the NodeConfigs.
func fill(b *testing.B, s *kubetest.Server) {
	b.Helper()
	for i := range managedConfigs {
		content := strings.Repeat(fmt.Sprintf("setting_%05d = 0123456789\n", i), 15)
		if err := s.Do(b.Context(), s.Admin(), http.MethodPost, nodeConfigs, nodeConfig(fmt.Sprintf("bench-%05d", i), content), nil); err != nil {
			b.Fatal(err)
		}
	}
}

// BenchmarkMemory measures the agent's memory after one run of each NodeConfig, after
// ten, and so on.
func BenchmarkMemory(b *testing.B) {
	s := serve(b, kubetest.Options{})
	fill(b, s)
	a := startAgent(b, s, "memory")
	marks := []int{1, 10, 30, 60, 120, 180, 240, 300}
	for i, mark := range marks {
		if mark >= *passes {
			marks = marks[:i]
			break
		}
	}
	began := time.Now()
	for _, n := range append(marks, *passes) {
		progress("%d NodeConfigs, %d runs of each", managedConfigs, n)
		// Read metrics as rarely as Prometheus: that needs memory too.
		until(b, "the runs", interval, time.Minute+2*interval*time.Duration(n), func() bool {
			return a.metric(b, "keel_runs_total") >= float64(n*managedConfigs)
		})
		anonymous, private := a.memory(b)
		row(fmt.Sprintf("%d NodeConfigs of an API server, the agent's memory after %d runs of each", managedConfigs, n),
			fmt.Sprintf("RssAnon %.1f MiB; private %.1f MiB, with pages of the binary", mib(anonymous), mib(private)), "RssAnon ≤ 24 MiB")
		b.ReportMetric(mib(anonymous), "MiB")
	}
	if failed := a.metric(b, "keel_failures_total"); failed > 0 {
		b.Errorf("%v runs failed", failed)
	}
	row("its processor time", fmt.Sprintf("%.1f ms a second", 1000*a.metric(b, "process_cpu_seconds_total")/time.Since(began).Seconds()), "")
}

func mib(bytes int64) float64 { return float64(bytes) / (1 << 20) }
