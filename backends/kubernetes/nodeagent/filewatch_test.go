package nodeagent

import (
	"strings"
	"testing"
	"time"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/test/nodetest"
)

func TestRepair_backsOffAndRecovers(t *testing.T) {
	w := newDirFixture(t)
	w.pass(t)
	w.agent.files.enable(w.Env.Log, func() {})
	t.Cleanup(w.agent.files.watch.Close)
	w.write(t, "one.yaml", strings.Replace(nodetest.Doc("one", "declared"), "spec: {", "spec: {services: [a.service], interval: 24h, ", 1))
	w.later(t, time.Minute)
	w.Restarts(t, "daemon-reload", "restart a.service")
	edit := func() {
		w.edit(t, "one", "rival")
		w.agent.files.fired.Store(true) // inotify may take a moment
		w.pass(t)
	}
	for range maxRepairs {
		edit()
		w.Restarts(t, "daemon-reload", "restart a.service")
	}
	for _, backoff := range []time.Duration{minRepairBackoff, 2 * minRepairBackoff} {
		edit()
		w.later(t, backoff-pollInterval)
		if w.Restarts(t); w.status(t, "one").Reason != v1alpha1.ReasonConflict || w.content(t, "one") != "rival" {
			t.Fatalf("want no repair for %s, got %+v", backoff, w.status(t, "one"))
		}
		w.later(t, pollInterval)
		w.Restarts(t, "daemon-reload", "restart a.service")
	}
	w.later(t, repairWindow+pollInterval)
	for range 2 { // the count starts again
		edit()
		w.Restarts(t, "daemon-reload", "restart a.service")
	}
}
