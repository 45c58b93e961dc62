package nodeagent

import (
	"testing"
	"time"

	"github.com/tlspu/keel/backends/nodeconfig"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/plugins/packages"
	"github.com/tlspu/keel/test/support/nodetest"
)

// Installing one package can move another that is pinned. Two NodeConfigs that undo each other
// must not keep each other running.
func TestScheduler_packageChangeRechecksOthersOnce(t *testing.T) {
	handlers := plugin.NewRegistry[handler.Handler]("handler")
	handlers.Register("package", packages.Handler{})
	config := nodeconfig.New("a", nodetest.Read("{metadata: {name: a}, spec: {type: package, params: {name: a}}}"), handlers)
	now := time.Now()
	s := &scheduler{states: map[string]*scheduleState{"pin": {}, "app": {}}}
	for i, step := range []struct {
		id               string
		changed, wantDue bool
	}{{"pin", true, false}, {"app", false, false}, {"app", true, true}, {"pin", true, false}} {
		s.schedule = new(drift.Schedule)
		for id := range s.states {
			s.schedule.Put(s.item(id, nodeConfigRank, time.Hour), now, time.Hour)
		}
		s.finished(outcome{Result: drift.Result{Target: step.id, Changed: step.changed}, entry: entry{document: config, resolved: config.Unrendered()}, finished: now})
		if next, _ := s.schedule.Next(); next.After(now) == step.wantDue {
			t.Errorf("step %d: the next run is in %s, want due: %t", i, next.Sub(now), step.wantDue)
		}
	}
}
