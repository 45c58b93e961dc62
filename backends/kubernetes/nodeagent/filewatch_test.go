package nodeagent

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/test/support/nodetest"
)

func TestRepair_backsOffAndRecovers(t *testing.T) {
	f := newDirFixture(t)
	f.pass(t)
	f.agent.files.enable(f.Env.Log, func() {})
	t.Cleanup(f.agent.files.watch.Close)
	f.write(t, "one.yaml", strings.Replace(nodetest.Doc("one", "declared"), "spec: {", "spec: {services: [a.service], interval: 24h, ", 1))
	f.later(t, time.Minute)
	f.Restarts(t, "daemon-reload", "restart a.service")
	edit := func() {
		f.edit(t, "one", "rival")
		f.agent.files.fired.Store(true) // inotify may take a moment
		f.pass(t)
	}
	for range maxRepairs {
		edit()
		f.Restarts(t, "daemon-reload", "restart a.service")
	}
	for _, backoff := range []time.Duration{minRepairBackoff, 2 * minRepairBackoff} {
		edit()
		f.later(t, backoff-pollInterval)
		if f.Restarts(t); f.status(t, "one").Reason != v1alpha1.ReasonConflict || f.content(t, "one") != "rival" {
			t.Fatalf("want no repair for %s, got %+v", backoff, f.status(t, "one"))
		}
		f.later(t, pollInterval)
		f.Restarts(t, "daemon-reload", "restart a.service")
	}
	f.later(t, repairWindow+pollInterval)
	for range 2 { // the count starts again
		edit()
		f.Restarts(t, "daemon-reload", "restart a.service")
	}
}

func TestRepair_doesNotTakeARollbackForAnEdit(t *testing.T) {
	f := newDirFixture(t)
	f.pass(t)
	f.agent.files.enable(f.Env.Log, func() {})
	t.Cleanup(f.agent.files.watch.Close)

	// A failed change to keys is rolled back at once, which writes the file again.
	*f.Handler.Fail = errors.New("no such package")
	f.write(t, "one.yaml", strings.Replace(nodetest.Doc("one", "key"), "/etc/one", "/etc/authorized_keys", 1))

	for range 30 {
		f.agent.files.fired.Store(true) // inotify may take a moment
		f.later(t, pollInterval)

		if s := f.status(t, "one"); s.Reason != v1alpha1.ReasonFailed || !strings.Contains(s.Message, "no such package") {
			t.Fatalf("got %+v", s)
		}
	}

	if calls := f.Handler.Calls.Load(); calls > 6 {
		t.Errorf("%d attempts in a minute", calls)
	}
}
