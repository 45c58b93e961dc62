package manager_test

import (
	"errors"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/core/drift"
)

func TestProvision_order(t *testing.T) {
	b := newFixture(t)
	b.up("web", nil)
	b.equal("steps", b.took("web"), []string{
		"clone tank/keel/base/15.0-web to tank/keel/jails/web",
		"create volume tank/keel/volumes/web-data",
		"mount tank/keel/volumes/web-data at /var/db of keel-web",
		"create jail keel-web",
		"set the isolation rules of keel-web",
		"attach keel-web to keel0 by kl4b5e57f6eb2f with 10.0.60.5/24",
		"limit keel-web to 1.5 cpu and 512M of memory",
		"start /usr/local/sbin/web in keel-web",
		"record that web was started",
	})
	b.equal("host", b.machine.Contents(), []string{
		"bridge keel0 [10.0.60.1/24]",
		"dataset tank/keel/base/15.0-web quota=0",
		"dataset tank/keel/jails/web quota=17179869184",
		"dataset tank/keel/volumes/web-data quota=8589934592",
		"jail keel-web alive=true",
		"limits keel-web cpu=150 memory=536870912",
		"link kl4b5e57f6eb2f of keel-web on keel0 address=10.0.60.5/24",
		"mount /tank/keel/volumes/web-data on /tank/keel/jails/web/var/db",
	})
	b.pass(5 * time.Second)
	b.ok("web")
	b.equal("steps of the next pass", b.took("web"), []string(nil))
}

func TestProvision_withoutImage(t *testing.T) {
	b := newFixture(t)
	b.do(b.manager.Record(t.Context(), spec("web", func(s *apijail.Spec) { s.Image = "base/none" })))
	b.pass(0)
	b.fails("web", "there is no image base/none: run keel jail-agent memory image base/none")
	b.equal("host", b.contents(), []string(nil))
	b.do(b.machine.AddImage(t.Context(), "tank/keel/base/none"))
	b.pass(5 * time.Second)
	b.ok("web")
	b.running("web", true)
}

func TestProvision_failedStepLeavesNothingButVolumes(t *testing.T) {
	volume := []string{"dataset tank/keel/volumes/web-data quota=8589934592"}
	tests := []struct {
		op, object string
		left       []string
	}{
		{"clone", "tank/keel/jails/web", nil},
		{"create", "keel-web", volume},
		{"create dataset", "tank/keel/volumes/web-data", nil},
		{"mount", "/tank/keel/jails/web/var/db", volume},
		{"ensure bridge", "keel0", volume},
		{"attach", "kl4b5e57f6eb2f", volume},
		{"set limits", "keel-web", volume},
		{"start", "keel-web", volume},
	}
	for _, tt := range tests {
		t.Run(tt.op, func(t *testing.T) {
			b := newFixture(t)
			b.machine.Fail(tt.op, tt.object, errors.New("broken"))
			b.do(b.manager.Record(t.Context(), spec("web", nil)))
			b.pass(0)
			b.fails("web", tt.op+" "+tt.object+": broken")
			if text := b.result("web").Err.Error(); !strings.HasSuffix(text, ": broken") {
				t.Errorf("reports more than what went wrong: %s", text)
			}
			b.equal("host", b.contents(), tt.left)

			b.machine.Fail(tt.op, tt.object, nil)
			b.pass(500 * time.Millisecond)
			b.fails("web", "web is created again after a backoff, the last attempt failed: ")
			b.pass(500 * time.Millisecond)
			b.ok("web")
			b.running("web", true)
			if strings.Contains(b.read("web.jail.json"), `"phase":"Creating"`) {
				t.Error("the record still reports that the jail is being created")
			}
		})
	}
}

func TestProvision_leavesForeignObjectsAlone(t *testing.T) {
	t.Run("link", func(t *testing.T) {
		b := newFixture(t)
		b.do(b.machine.AddForeignLink(t.Context(), "kl4b5e57f6eb2f"))
		b.do(b.manager.Record(t.Context(), spec("web", nil)))
		b.pass(0)
		b.fails("web", "attach kl4b5e57f6eb2f: exists already")
		b.equal("host", b.contents(), []string{"dataset tank/keel/volumes/web-data quota=8589934592"})
	})
	t.Run("jail", func(t *testing.T) {
		b := newFixture(t)
		b.do(b.machine.AddImage(t.Context(), "tank/other"))
		b.do(b.machine.Driver().Jails.Create(t.Context(), driver.Config{Name: "keel-web", Root: "/tank/other"}))
		before := b.contents()
		b.do(b.manager.Record(t.Context(), spec("web", nil)))
		b.pass(0)
		b.fails("web", "keel-web is a jail that Keel did not create, its root is /tank/other")
		b.do(b.manager.RecordDelete(t.Context(), "web"))
		b.pass(time.Second)
		b.fails("web", "keel-web is a jail that Keel did not create")
		b.equal("host", b.contents(), before)
		b.equal("records", b.records(), []string{"web.jail.json"})
	})
}

func TestProvision_rollsBackAFailedStep(t *testing.T) {
	b := newFixture(t)
	b.wrap = func(d *driver.Driver) { d.Network = halfway{d.Network} }
	b.start()
	b.do(b.manager.Record(t.Context(), spec("web", nil)))
	b.pass(0)
	b.fails("web", "broken at the end")
	b.equal("host", b.contents(), []string{"dataset tank/keel/volumes/web-data quota=8589934592"})
}

// The command's start seemed to fail, and the jail could not be removed.
func TestProvision_takesNoVolumeFromARunningCommand(t *testing.T) {
	b := newFixture(t)
	b.wrap = func(d *driver.Driver) { d.Jails = forgetful{d.Jails} }
	b.start()
	b.machine.Fail("destroy jail", "keel-web", errors.New("broken"))
	b.do(b.manager.Record(t.Context(), spec("web", nil)))
	b.pass(0)
	b.fails("web", "no response")
	b.running("web", true)
	b.equal("mounted", b.has("mount /tank/keel/volumes/web-data on /tank/keel/jails/web/var/db"), true)
	b.pass(5 * time.Second)
	b.ok("web")
	b.equal("starts", b.machine.Starts("keel-web"), 1)
}

func TestProvision_doesNotRollBackAConcurrentCreation(t *testing.T) {
	b := newFixture(t)
	b.do(b.machine.AddImage(t.Context(), "tank/other"))
	b.wrap = func(d *driver.Driver) { d.Jails = racingCreator{d.Jails, "/tank/other"} }
	b.start()
	b.do(b.manager.Record(t.Context(), spec("web", nil)))
	b.pass(0)
	b.fails("web", "create keel-web: exists already")
	b.equal("host", b.contents(), []string{
		"dataset tank/keel/volumes/web-data quota=8589934592", "dataset tank/other quota=0", "jail keel-web alive=false",
	})
}

func TestProvision_leavesAForeignLinkAlone(t *testing.T) {
	b := newFixture(t)
	d := b.machine.Driver()
	b.do(b.machine.AddImage(t.Context(), "tank/other"))
	b.do(d.Jails.Create(t.Context(), driver.Config{Name: "other", Root: "/tank/other"}))
	b.do(d.Network.EnsureBridge(t.Context(), "keel0"))
	b.do(d.Network.Attach(t.Context(), driver.Link{Name: "kl4b5e57f6eb2f", Jail: "other", Bridge: "keel0", Address: netip.MustParsePrefix("10.0.60.7/24")}))
	b.do(b.manager.Record(t.Context(), spec("web", nil)))
	b.pass(0)
	b.fails("web", "attach kl4b5e57f6eb2f: exists already")
	b.do(b.manager.RecordDelete(t.Context(), "web"))
	b.pass(0)
	b.ok("web")
	if !b.has("link kl4b5e57f6eb2f of other on keel0 address=10.0.60.7/24") {
		t.Error(b.contents())
	}
}

func TestProvision_doesNotMountOverAnother(t *testing.T) {
	b := newFixture(t)
	b.up("web", nil)
	d := b.machine.Driver()
	b.do(d.Jails.Destroy(t.Context(), "keel-web"))
	b.do(d.Mounts.Unmount(t.Context(), "/tank/keel/jails/web/var/db"))
	b.do(d.Datasets.Create(t.Context(), "tank/other", 1, nil))
	b.do(d.Mounts.Mount(t.Context(), "/tank/other", "/tank/keel/jails/web", "/var/db", false))
	b.pass(5 * time.Second)
	b.fails("web", "mount /tank/keel/jails/web/var/db: exists already")
	b.running("web", false)
}

func TestProvision_afterRebootKeepsTheRoot(t *testing.T) {
	b := newFixture(t)
	b.up("web", nil)
	root, volume := b.machine.Serial("tank/keel/jails/web"), b.machine.Serial("tank/keel/volumes/web-data")
	want := b.machine.Contents()
	b.do(b.machine.Reboot(t.Context()))
	b.start()

	b.machine.Fail("start", "keel-web", errors.New("broken"))
	b.pass(0)
	b.fails("web", "broken")
	b.equal("after the failure", b.contents(), []string{
		"dataset tank/keel/jails/web quota=17179869184", "dataset tank/keel/volumes/web-data quota=8589934592",
	})
	b.machine.Fail("start", "keel-web", nil)
	b.pass(5 * time.Second)
	b.ok("web")
	b.equal("host", b.machine.Contents(), want)
	if b.machine.Serial("tank/keel/jails/web") != root || b.machine.Serial("tank/keel/volumes/web-data") != volume {
		t.Error("a dataset was recreated")
	}
}

// An empty replacement would be mistaken for the data. The pool may only have been renamed.
func TestProvision_volumeIsGone(t *testing.T) {
	const volume = "tank/keel/volumes/web-data"
	b := newFixture(t)
	b.up("web", nil)
	b.do(b.machine.Reboot(t.Context()))
	b.do(b.machine.Driver().Datasets.Destroy(t.Context(), volume))
	b.pass(5 * time.Second)
	b.fails("web", "volume web-data had data, and is missing")
	b.running("web", false)
	b.do(b.machine.Driver().Datasets.Create(t.Context(), volume, 0, nil))
	b.pass(5 * time.Second)
	b.ok("web")
	b.running("web", true)
}

// The volume existed, even though the command never started.
func TestProvision_volumeIsGoneBeforeTheStart(t *testing.T) {
	const volume = "tank/keel/volumes/web-data"
	tests := map[string]func(b *fixture){
		"the first start": func(b *fixture) { b.do(b.manager.Record(t.Context(), spec("web", nil))) },
		"a start after a reboot": func(b *fixture) {
			b.up("web", nil)
			b.do(b.machine.Reboot(t.Context()))
		},
		"a changed command": func(b *fixture) {
			b.up("web", nil)
			b.do(b.machine.MarkExited(t.Context(), "keel-web", 1))
			b.do(b.manager.Record(t.Context(), spec("web", func(s *apijail.Spec) { s.Command = []string{"/bin/other"} })))
		},
	}
	for name, begin := range tests {
		t.Run(name, func(t *testing.T) {
			b := newFixture(t)
			begin(b)
			b.machine.Fail("start", "keel-web", errors.New("broken"))
			b.pass(5 * time.Second)
			b.fails("web", "broken")
			b.machine.Fail("start", "keel-web", nil)
			b.do(b.machine.Reboot(t.Context()))
			b.do(b.machine.Driver().Datasets.Destroy(t.Context(), volume))
			b.start()
			b.pass(time.Minute)
			b.fails("web", "volume web-data had data, and is missing")
			b.running("web", false)

			b.do(b.manager.RecordDelete(t.Context(), "web"))
			b.pass(time.Minute)
			b.ok("web")

			b.do(b.manager.Record(t.Context(), spec("web", nil)))
			b.pass(time.Minute)
			b.fails("web", "had data")

			b.do(b.manager.Volumes.Admission.PromoteEmpty(t.Context(), "web-data"))
			b.pass(time.Minute)
			b.running("web", true)
		})
	}
}

func TestProvision_recordThatCannotBeWrittenDoesNotStopTheJail(t *testing.T) {
	b := newFixture(t)
	b.do(b.manager.Record(t.Context(), spec("web", func(s *apijail.Spec) { s.Volumes = nil })))
	b.breakStore()
	b.pass(0)
	b.fails("web", "record that web was started: write record of web")
	b.running("web", true)
	b.fixStore()
	b.pass(5 * time.Second)
	b.ok("web")
	b.equal("starts", b.machine.Starts("keel-web"), 1)
	if strings.Contains(b.read("web.jail.json"), `"phase":"Creating"`) {
		t.Error("the record still reports that the jail is being created")
	}
}

func TestReconcile_oneFailingJailDoesNotStopOthers(t *testing.T) {
	b := newFixture(t)
	for name, address := range map[string]string{"a": "10.0.60.5/24", "b": "10.0.60.6/24", "c": "10.0.61.7/24"} {
		b.do(b.manager.Record(t.Context(), spec(name, func(s *apijail.Spec) { s.Network.Address = address })))
	}
	b.machine.Fail("create", "keel-b", errors.New("broken"))
	b.pass(0)
	b.ok("a")
	b.fails("b", "broken")
	b.ok("c")
	b.running("a", true)
	b.running("c", true)
	b.equal("a and c", []bool{b.has("bridge keel0 [10.0.60.1/24 10.0.61.1/24]")}, []bool{true})
}

// TestReconcile_unknownIsNotActedOn: if a host cannot be listed, nothing changes, and
// its jails get no backoff.
func TestReconcile_unknownIsNotActedOn(t *testing.T) {
	for _, op := range []string{"list jails", "list limits", "list datasets", "list mounts", "list network"} {
		t.Run(op, func(t *testing.T) {
			b := newFixture(t)
			b.up("web", nil)
			b.do(b.machine.MarkExited(t.Context(), "keel-web", 1))
			before := b.contents()
			b.machine.Fail(op, "", errors.New("no response"))
			b.pass(time.Minute)
			b.fails("web", "is unknown: no response")
			b.equal("host", b.contents(), before)
			b.machine.Fail(op, "", nil)
			b.pass(0)
			b.ok("web")
			b.running("web", true)
		})
	}
}

func TestReconcile_queriesOncePerPass(t *testing.T) {
	b := newFixture(t)
	for name, address := range map[string]string{"a": "10.0.60.5/24", "b": "10.0.60.6/24", "c": "10.0.61.7/24"} {
		b.do(b.manager.Record(t.Context(), spec(name, func(s *apijail.Spec) { s.Network.Address = address })))
	}
	b.pass(0)
	counted := &counter{Jails: b.machine.Driver().Jails}
	b.wrap = func(d *driver.Driver) { d.Jails = counted }
	b.start()
	b.pass(5 * time.Second)
	b.ok("c")
	b.equal("listings of jails", counted.lists, 1)
}

// TestProvision_afterHalfARollback: an agent that dies while it undoes a failed
// provisioning leaves a partial jail.
func TestProvision_afterHalfARollback(t *testing.T) {
	d := func(b *fixture) driver.Driver { return b.machine.Driver() }
	undo := []func(b *fixture) error{
		func(b *fixture) error { return d(b).Jails.RemoveLimits(b.Context(), "keel-web") },
		func(b *fixture) error { return d(b).Network.Detach(b.Context(), "kl4b5e57f6eb2f") },
		func(b *fixture) error { return d(b).Jails.Destroy(b.Context(), "keel-web") },
		func(b *fixture) error { return d(b).Mounts.Unmount(b.Context(), "/tank/keel/jails/web/var/db") },
		func(b *fixture) error { return d(b).Datasets.Destroy(b.Context(), "tank/keel/jails/web") },
	}
	for n := range len(undo) + 1 {
		b := newFixture(t)
		b.up("web", policy(apijail.Never))
		want := b.machine.Contents()
		record := strings.Replace(b.read("web.jail.json"), `"phase":"Started"`, `"phase":"Creating"`, 1)
		b.do(os.WriteFile(filepath.Join(b.dir, "web.jail.json"), []byte(record), 0o600))
		b.do(b.machine.MarkExited(t.Context(), "keel-web", 0)) // never started
		for _, f := range undo[:n] {
			b.do(f(b))
		}
		b.start()
		b.pass(0)
		b.ok("web")
		b.equal("host", b.machine.Contents(), want)
	}
}

// A host without resource limits still runs jails, and the report shows that the limits are
// not enforced.
func TestProvision_withoutLimits(t *testing.T) {
	b := newFixture(t)
	b.do(b.machine.WithoutLimits(t.Context(), "set kern.racct.enable=1"))
	b.up("web", nil)
	f, _ := b.result("web").Last().At(drift.Path{"resources", "memory"})
	b.equal("memory", []any{f.Verdict, f.Reason}, []any{drift.NotCompared, "limits are not supported by this host: set kern.racct.enable=1"})
	b.do(b.manager.RecordDelete(t.Context(), "web"))
	b.pass(0)
	b.ok("web")
	b.equal("records", b.records(), []string(nil))
}

func TestProvision_rootOfAnotherImage(t *testing.T) {
	b := newFixture(t)
	b.do(b.machine.AddImage(t.Context(), "tank/keel/base/old"))
	b.do(b.machine.Driver().Datasets.Clone(t.Context(), "tank/keel/base/old", "tank/keel/jails/web", 0))
	b.up("web", nil)
	b.equal("note", b.result("web").Steps[0].Step.Note,
		"its root file system is a clone of base/old: delete the jail and apply it again (its volumes stay)")
	b.pass(5 * time.Second)
	b.ok("web")
	f, _ := b.result("web").Last().At(drift.Path{"image"})
	b.equal("image", []any{f.Verdict, f.Observed}, []any{drift.Drift, "base/old"})
}
