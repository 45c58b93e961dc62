package cluster

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/test/kubetest"
)

// BenchmarkGate times updates that restart nothing and need not stay healthy for long. Apart from
// arming the watchdog they consist of the health checks, which must add at most 10 s to an update.
func BenchmarkGate(b *testing.B) {
	const updates = 9

	f := installOn(b, 1)

	awaitPhase := func(phase v1alpha1.Phase) time.Time {
		kubetest.Await(b, "the node is "+string(phase), func() bool {
			return f.rolloutReport(b, f.Nodes[0], "gate").Phase == phase
		})

		return time.Now()
	}

	var took []time.Duration

	for i := range updates {
		f.applySpec(b, "gate", fmt.Sprintf(`{type: file, params: {path: /etc/gate, content: "%d"}, rollout: {minReadySeconds: 0}}`, i))

		start := awaitPhase(v1alpha1.PhaseUpdating)
		took = append(took, awaitPhase(v1alpha1.PhaseUpdated).Sub(start))

		if skipped := f.rolloutReport(b, f.Nodes[0], "gate").Message; skipped != "" {
			b.Fatal(skipped)
		}
	}

	slices.Sort(took)
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(took[updates/2].Seconds(), "median-s/update")
	b.ReportMetric(took[updates-1].Seconds(), "max-s/update")
}
