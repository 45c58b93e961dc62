package cluster

import (
	"fmt"
	"testing"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/backends/jail/controlplane/state"
	"github.com/tlspu/keel/test/support/must"
)

// BenchmarkPlacement places 100 services with 100 replicas each on 250 nodes, in one pass for each service.
func BenchmarkPlacement(b *testing.B) {
	for b.Loop() {
		b.StopTimer()
		s := simulate(250)
		s.config.Requirements = state.CurrentRequirements()
		s.restart()
		for _, h := range s.hosts {
			h.report.Capacity = clusterapi.Resources{CPU: 12800, Memory: 1 << 40}
		}
		s.run(2)
		b.StartTimer()

		for i := range 100 {
			must.Get(s.Services().Apply(serviceDoc(fmt.Sprint("s", i), 100, "v1")))
			s.Tick(0)
		}
	}
}
