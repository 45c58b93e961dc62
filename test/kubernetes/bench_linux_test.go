package kubernetes

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/test/support/await"
)

// BenchmarkHealthChecks times updates that restart nothing and need not stay healthy for long. Apart from
// arming the watchdog they consist of the health checks, which must add at most 10 s to an update.
func BenchmarkHealthChecks(b *testing.B) {
	const updates = 9

	f := installOn(b, 1)
	f.startResidents(b)

	awaitPhase := func(phase v1alpha1.Phase) time.Time {
		await.Until(b, "the node is "+string(phase), func() bool {
			return f.rolloutReport(b, f.Nodes[0], "checks").Phase == phase
		})

		return time.Now()
	}

	var took []time.Duration

	for i := range updates {
		f.applySpec(b, "checks", fmt.Sprintf(`{type: file, params: {path: /etc/checks, content: "%d"}, rollout: {minReadySeconds: 0}}`, i))

		start := awaitPhase(v1alpha1.PhaseUpdating)
		took = append(took, awaitPhase(v1alpha1.PhaseUpdated).Sub(start))

		if report := f.rolloutReport(b, f.Nodes[0], "checks"); !onlyImportedImages.MatchString(report.Message) {
			b.Fatal(report.Message)
		}
	}

	slices.Sort(took)
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(took[updates/2].Seconds(), "median-s/update")
	b.ReportMetric(took[updates-1].Seconds(), "max-s/update")
}

// BenchmarkJoin times a new node from its agent's first report until its startup taint is gone, with the
// default timings. 15 NodeConfigs may take twice as long as one.
func BenchmarkJoin(b *testing.B) {
	const spec = "{type: file, params: {path: /etc/join-%d, content: x}, rollout: %s}"

	f := installOn(b, 1)
	verified := 0

	for _, configs := range []int{1, 15} {
		for ; verified < configs; verified++ {
			name := fmt.Sprint("join-", verified)

			f.applySpec(b, name, fmt.Sprintf(spec, verified, "{minReadySeconds: 0}"))
			f.run(b, "keel rollout status "+name)
			f.applySpec(b, name, fmt.Sprintf(spec, verified, "{}"))
		}

		n := f.addNewNode(b)
		await.Until(b, "its agent reports", func() bool { return f.nodeState(b, n).Name != "" })

		start := time.Now()
		f.awaitJoin(b, n)
		b.ReportMetric(time.Since(start).Seconds(), fmt.Sprintf("s/join-of-%d", configs))

		f.removeNode(b, n)
	}

	b.ReportMetric(0, "ns/op")
}
