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
	f := newFixture(t)
	f.up("web", func(s *apijail.Spec) {
		s.Volumes = append(s.Volumes, apijail.Volume{Name: "inner", MountPath: "/var/db/inner", Size: "1G"})
	})
	f.do(f.manager.RecordDelete(t.Context(), "web"))
	if !strings.Contains(f.read("web.jail.json"), `"phase":"Deleting"`) {
		t.Error("the record does not report that the jail is being deleted")
	}
	f.pass(0)
	f.ok("web")
	f.equal("steps", f.took("web"), []string{
		"stop the command of keel-web",
		"detach keel-web",
		"destroy jail keel-web",
		"unmount /var/db/inner from keel-web",
		"unmount /var/db from keel-web",
		"destroy dataset tank/keel/jails/web",
		"remove limits of keel-web",
		"remove the record of web",
	})
	f.equal("host", f.contents(), []string{
		"dataset tank/keel/volumes/inner quota=1073741824", "dataset tank/keel/volumes/web-data quota=8589934592",
	})
	f.equal("records", f.records(), []string(nil))
	f.pass(5 * time.Second)
	f.equal("runs", len(f.results), 0)
	if err := f.manager.RecordDelete(t.Context(), "web"); !errors.Is(err, driver.ErrNotFound) {
		t.Errorf("a second delete: %v", err)
	}
}

func TestDelete_neverProvisioned(t *testing.T) {
	f := newFixture(t)
	f.do(f.manager.Record(t.Context(), spec("web", nil)))
	f.do(f.manager.RecordDelete(t.Context(), "web"))
	f.pass(0)
	f.ok("web")
	f.equal("steps", f.took("web"), []string{"remove the record of web"})
	f.equal("host", f.contents(), []string(nil))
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
				f := newFixture(t)
				f.up("web", nil)
				volume := f.machine.Serial("tank/keel/volumes/web-data")
				f.do(f.manager.RecordDelete(t.Context(), "web"))
				f.machine.Fail(tt.op, tt.object, errors.New("broken"))
				f.pass(0)
				f.fails("web", tt.op+" "+tt.object+": broken")
				f.equal("records", f.records(), []string{"web.jail.json"})
				f.machine.Fail(tt.op, tt.object, nil)
				if restarted {
					f.start()
				} else {
					f.pass(time.Second)
					f.fails("web", "web deletion continues after a backoff")
				}
				f.pass(time.Second)
				f.ok("web")
				f.equal("host", f.contents(), []string{"dataset tank/keel/volumes/web-data quota=8589934592"})
				f.equal("records", f.records(), []string(nil))
				f.equal("volume", f.machine.Serial("tank/keel/volumes/web-data"), volume)
			})
		}
	}
}

func TestDelete_busy(t *testing.T) {
	f := newFixture(t)
	f.up("web", nil)
	f.do(f.machine.MarkBusy(t.Context(), "tank/keel/jails/web", true))
	f.do(f.manager.RecordDelete(t.Context(), "web"))
	f.pass(0)
	f.fails("web", "busy")
	if err := f.result("web").Err; !errors.Is(err, driver.ErrBusy) {
		t.Errorf("got %v", err)
	}
	f.equal("limits are still there", f.has("limits keel-web cpu=150 memory=536870912"), true)
	f.do(f.machine.MarkBusy(t.Context(), "tank/keel/jails/web", false))
	f.pass(5 * time.Second)
	f.ok("web")
	f.equal("records", f.records(), []string(nil))
}

// TestDelete_removesTheRecordLast: if a driver reports success but the jail still exists, the
// record stays for the next attempt.
func TestDelete_removesTheRecordLast(t *testing.T) {
	f := newFixture(t)
	f.up("web", nil)
	f.do(f.manager.RecordDelete(t.Context(), "web"))
	f.wrap = func(d *driver.Driver) { d.Datasets = noopDestroy{d.Datasets} }
	f.start()
	f.pass(0)
	f.fails("web", "dataset is still there: tank/keel/jails/web")
	f.equal("records", f.records(), []string{"web.jail.json"})
}

func TestDelete_waitsWhileTheHostIsUnknown(t *testing.T) {
	f := newFixture(t)
	f.up("web", nil)
	f.do(f.manager.RecordDelete(t.Context(), "web"))
	before := f.contents()
	f.machine.Fail("list datasets", "", errors.New("no response"))
	f.pass(0)
	f.fails("web", "dataset is unknown: no response")
	f.equal("host", f.contents(), before)
	f.machine.Fail("list datasets", "", nil)
	f.pass(0)
	f.ok("web")
	f.equal("records", f.records(), []string(nil))
}

func TestCollector_needsAMarkThatNamesTheRoot(t *testing.T) {
	f := newFixture(t)
	f.pass(0)
	f.do(f.machine.AddImage(t.Context(), "tank/keel/jails/web"))
	f.write("web.retired.json", `{"formatVersion":1,"root":"other"}`)

	f.manager.Collect(t.Context())
	f.equal("the root exists", f.has("dataset tank/keel/jails/web quota=0"), true)
}

func TestContinue_leavesANewJailWithTheName(t *testing.T) {
	runLive(t, func(l *live) {
		l.apply("web")

		_, err := l.manager.Continue(l.Context(), "web")
		l.is(err, driver.ErrNotFound)
		l.running("web", true)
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
	f := newFixture(t)
	f.up("web", nil)
	f.do(f.manager.RecordDelete(t.Context(), "web"))

	breakListing := func() { f.machine.Fail("list datasets", "", errors.New("no response")) }
	f.wrap = func(d *driver.Driver) { d.Datasets = hookedDestroy{d.Datasets, breakListing} }
	f.start()
	f.pass(0)

	f.fails("web", "no response")
	f.equal("records", f.records(), []string{"web.jail.json"})
}
