package manager_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/driver"
)

func TestDelete_order(t *testing.T) {
	b := newFixture(t)
	b.up("web", func(s *apijail.Spec) {
		s.Volumes = append(s.Volumes, apijail.Volume{Name: "inner", MountPath: "/var/db/inner", Size: "1G"})
	})
	b.do(b.manager.RecordDelete(t.Context(), "web"))
	if !strings.Contains(b.read("web.jail.json"), `"phase":"Deleting"`) {
		t.Error("the record does not report that the jail is being deleted")
	}
	b.pass(0)
	b.ok("web")
	b.equal("steps", b.took("web"), []string{
		"stop the command of keel-web",
		"detach keel-web",
		"destroy jail keel-web",
		"unmount /var/db/inner from keel-web",
		"unmount /var/db from keel-web",
		"destroy dataset tank/keel/jails/web",
		"remove limits of keel-web",
		"remove the record of web",
	})
	b.equal("host", b.contents(), []string{
		"dataset tank/keel/volumes/inner quota=1073741824", "dataset tank/keel/volumes/web-data quota=8589934592",
	})
	b.equal("records", b.records(), []string(nil))
	b.pass(5 * time.Second)
	b.equal("runs", len(b.results), 0)
	if err := b.manager.RecordDelete(t.Context(), "web"); !errors.Is(err, driver.ErrNotFound) {
		t.Errorf("a second delete: %v", err)
	}
}

func TestDelete_neverProvisioned(t *testing.T) {
	b := newFixture(t)
	b.do(b.manager.Record(t.Context(), spec("web", nil)))
	b.do(b.manager.RecordDelete(t.Context(), "web"))
	b.pass(0)
	b.ok("web")
	b.equal("steps", b.took("web"), []string{"remove the record of web"})
	b.equal("host", b.contents(), []string(nil))
}

func TestDelete_continuesInTheBackground(t *testing.T) {
	tests := []struct{ op, object string }{
		{"detach", "kl4b5e57f6eb2f"},
		{"destroy jail", "keel-web"},
		{"unmount", "/tank/keel/jails/web/var/db"},
		{"destroy dataset", "tank/keel/jails/web"},
		{"remove limits", "keel-web"},
	}
	for _, tt := range tests {
		for _, restarted := range []bool{false, true} {
			t.Run(tt.op, func(t *testing.T) {
				b := newFixture(t)
				b.up("web", nil)
				volume := b.machine.Serial("tank/keel/volumes/web-data")
				b.do(b.manager.RecordDelete(t.Context(), "web"))
				b.machine.Fail(tt.op, tt.object, errors.New("broken"))
				b.pass(0)
				b.fails("web", tt.op+" "+tt.object+": broken")
				b.equal("records", b.records(), []string{"web.jail.json"})
				b.machine.Fail(tt.op, tt.object, nil)
				if restarted {
					b.start()
				} else {
					b.pass(time.Second)
					b.fails("web", "web deletion continues after a backoff")
				}
				b.pass(time.Second)
				b.ok("web")
				b.equal("host", b.contents(), []string{"dataset tank/keel/volumes/web-data quota=8589934592"})
				b.equal("records", b.records(), []string(nil))
				b.equal("volume", b.machine.Serial("tank/keel/volumes/web-data"), volume)
			})
		}
	}
}

func TestDelete_busy(t *testing.T) {
	b := newFixture(t)
	b.up("web", nil)
	b.do(b.machine.MarkBusy(t.Context(), "tank/keel/jails/web", true))
	b.do(b.manager.RecordDelete(t.Context(), "web"))
	b.pass(0)
	b.fails("web", "busy")
	if err := b.result("web").Err; !errors.Is(err, driver.ErrBusy) {
		t.Errorf("got %v", err)
	}
	b.equal("limits are still there", b.has("limits keel-web cpu=150 memory=536870912"), true)
	b.do(b.machine.MarkBusy(t.Context(), "tank/keel/jails/web", false))
	b.pass(5 * time.Second)
	b.ok("web")
	b.equal("records", b.records(), []string(nil))
}

// TestDelete_removesTheRecordLast: if a driver reports success but the jail still exists, the
// record stays for the next attempt.
func TestDelete_removesTheRecordLast(t *testing.T) {
	b := newFixture(t)
	b.up("web", nil)
	b.do(b.manager.RecordDelete(t.Context(), "web"))
	b.wrap = func(d *driver.Driver) { d.Datasets = noopDestroy{d.Datasets} }
	b.start()
	b.pass(0)
	b.fails("web", "dataset is still there: tank/keel/jails/web")
	b.equal("records", b.records(), []string{"web.jail.json"})
}

func TestDelete_waitsWhileTheHostIsUnknown(t *testing.T) {
	b := newFixture(t)
	b.up("web", nil)
	b.do(b.manager.RecordDelete(t.Context(), "web"))
	before := b.contents()
	b.machine.Fail("list datasets", "", errors.New("no response"))
	b.pass(0)
	b.fails("web", "dataset is unknown: no response")
	b.equal("host", b.contents(), before)
	b.machine.Fail("list datasets", "", nil)
	b.pass(0)
	b.ok("web")
	b.equal("records", b.records(), []string(nil))
}

func TestCollector_needsAMarkThatNamesTheRoot(t *testing.T) {
	b := newFixture(t)
	b.pass(0)
	b.do(b.machine.AddImage(t.Context(), "tank/keel/jails/web"))
	b.write("web.retired.json", `{"formatVersion":1,"root":"other"}`)

	b.manager.Collect(t.Context())
	b.equal("the root exists", b.has("dataset tank/keel/jails/web quota=0"), true)
}

func TestContinue_leavesANewJailWithTheName(t *testing.T) {
	runLive(t, func(b *live) {
		b.apply("web")

		_, err := b.manager.Continue(b.Context(), "web")
		b.is(err, driver.ErrNotFound)
		b.running("web", true)
	})
}

// hookedDestroy calls a function instead of destroying a dataset.
type hookedDestroy struct {
	driver.Datasets
	instead func()
}

func (d hookedDestroy) Destroy(context.Context, string) error {
	d.instead()
	return nil
}

func TestDelete_keepsTheRecordIfTheResultIsUnknown(t *testing.T) {
	b := newFixture(t)
	b.up("web", nil)
	b.do(b.manager.RecordDelete(t.Context(), "web"))

	breakListing := func() { b.machine.Fail("list datasets", "", errors.New("no response")) }
	b.wrap = func(d *driver.Driver) { d.Datasets = hookedDestroy{d.Datasets, breakListing} }
	b.start()
	b.pass(0)

	b.fails("web", "no response")
	b.equal("records", b.records(), []string{"web.jail.json"})
}
