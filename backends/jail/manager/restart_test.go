package manager_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/core/drift"
)

func policy(p apijail.RestartPolicy) func(*apijail.Spec) {
	return func(s *apijail.Spec) { s.RestartPolicy = p }
}

func TestRestart_order(t *testing.T) {
	f := newFixture(t)
	f.up("web", nil)
	d := f.machine.Driver()
	f.do(f.machine.MarkExited(t.Context(), "keel-web", 1))
	f.do(d.Network.Detach(t.Context(), "kl4b5e57f6eb2f"))
	f.do(d.Jails.RemoveLimits(t.Context(), "keel-web"))
	f.pass(5 * time.Second)
	f.ok("web")
	f.equal("steps", f.took("web"), []string{
		"attach keel-web to keel0 by kl4b5e57f6eb2f with 10.0.60.5/24",
		"limit keel-web to 1.5 cpu and 512M of memory",
		"start /usr/local/sbin/web in keel-web",
		"record that web was started",
	})
	f.running("web", true)
}

// Files that the command left behind could redirect a mount out of the jail.
func TestRestart_mountsBeforeTheJailExists(t *testing.T) {
	f := newFixture(t)
	f.up("web", nil)
	want := f.machine.Contents()
	f.do(f.machine.MarkExited(t.Context(), "keel-web", 1))
	f.do(f.machine.Driver().Mounts.Unmount(t.Context(), "/tank/keel/jails/web/var/db"))
	f.pass(5 * time.Second)
	f.ok("web")
	f.equal("steps", f.took("web"), []string{
		"destroy jail keel-web, to mount web-data before it is created again",
		"record that web is being created",
		"mount tank/keel/volumes/web-data at /var/db of keel-web",
		"create jail keel-web",
		"attach keel-web to keel0 by kl4b5e57f6eb2f with 10.0.60.5/24",
		"start /usr/local/sbin/web in keel-web",
		"record that web was started",
	})
	f.equal("host", f.machine.Contents(), want)
}

// TestRestart_changedSymlink: a jail may change where the path of its volume leads.
func TestRestart_changedSymlink(t *testing.T) {
	f := newFixture(t)
	to := "/srv/a"
	f.wrap = func(d *driver.Driver) { d.Mounts = linked{d.Mounts, &to} }
	f.start()
	mounted := func(place string) {
		t.Helper()
		mounts := slices.DeleteFunc(f.contents(), func(line string) bool { return !strings.HasPrefix(line, "mount ") })
		f.equal("mounts", mounts, []string{"mount /tank/keel/volumes/web-data on /tank/keel/jails/web" + place})
	}
	f.up("web", nil)
	mounted("/srv/a")
	f.pass(5 * time.Second)
	f.ok("web")
	f.equal("steps of the next pass", f.took("web"), []string(nil))
	to = "/srv/b"
	f.pass(5 * time.Second)
	f.fails("web", "keel-web is running without this volume")
	f.do(f.machine.MarkExited(t.Context(), "keel-web", 1))
	f.pass(5 * time.Second)
	f.ok("web")
	f.running("web", true)
	mounted("/srv/b")
	to = "/srv/c"
	f.do(f.manager.RecordDelete(t.Context(), "web"))
	f.pass(time.Minute)
	f.ok("web")
	f.equal("host", f.contents(), []string{"dataset tank/keel/volumes/web-data quota=8589934592"})
}

func TestRestart_onlyWhatIsMissing(t *testing.T) {
	f := newFixture(t)
	f.up("web", nil)
	f.do(f.machine.MarkExited(t.Context(), "keel-web", 0))
	f.pass(5 * time.Second)
	f.ok("web")
	f.equal("steps", f.took("web")[0], "start /usr/local/sbin/web in keel-web")
	f.equal("starts", f.machine.Starts("keel-web"), 2)
}

func TestRestart_failureLeavesTheJailAndBacksOff(t *testing.T) {
	f := newFixture(t)
	f.up("web", nil)
	f.do(f.machine.MarkExited(t.Context(), "keel-web", 1))
	before := f.contents()
	f.machine.Fail("start", "keel-web", errors.New("broken"))
	f.pass(5 * time.Second)
	f.fails("web", "start keel-web: broken")
	f.equal("host", f.contents(), before)
	f.machine.Fail("start", "keel-web", nil)
	f.pass(1999 * time.Millisecond)
	f.fails("web", "waits until")
	f.pass(time.Millisecond)
	f.ok("web")
	f.running("web", true)
}

func TestRestart_policy(t *testing.T) {
	tests := []struct {
		policy    apijail.RestartPolicy
		status    int
		forgotten bool // the agent that waited for it is gone
		want      bool
	}{
		{apijail.Always, 0, false, true},
		{apijail.Always, 1, false, true},
		{apijail.OnFailure, 0, false, false},
		{apijail.OnFailure, 1, false, true},
		{apijail.OnFailure, 137, false, true},
		{apijail.OnFailure, 0, true, true},
		{apijail.Never, 0, false, false},
		{apijail.Never, 1, false, false},
		{apijail.Never, 1, true, false},
	}
	for _, tt := range tests {
		t.Run(string(tt.policy), func(t *testing.T) {
			f := newFixture(t)
			f.up("web", policy(tt.policy))
			f.do(f.machine.MarkExited(t.Context(), "keel-web", tt.status))
			if tt.forgotten {
				f.do(f.machine.ForgetExits(t.Context()))
			}
			f.pass(5 * time.Second)
			f.ok("web")
			f.running("web", tt.want)
		})
	}
}

func TestRestart_neverIsStillCreatedAfterReboot(t *testing.T) {
	f := newFixture(t)
	f.up("web", policy(apijail.Never))
	f.do(f.machine.Reboot(t.Context()))
	f.pass(5 * time.Second)
	f.ok("web")
	f.running("web", true)
}

// The command exits right after every start, with a pass every five seconds.
func TestRestart_backoff(t *testing.T) {
	f := newFixture(t)
	f.up("web", nil)
	start, last := f.now, f.now
	var gaps []time.Duration
	for f.now.Sub(start) < 30*time.Minute {
		f.do(f.machine.MarkExited(t.Context(), "keel-web", 1))
		before := f.machine.Starts("keel-web")
		f.pass(5 * time.Second)
		if f.machine.Starts("keel-web") > before {
			gaps = append(gaps, f.now.Sub(last))
			last = f.now
		}
	}
	var want []time.Duration
	for _, s := range []int{5, 5, 5, 10, 20, 35, 65, 130, 260, 300, 300, 300, 300} {
		want = append(want, time.Duration(s)*time.Second)
	}
	if diff := cmp.Diff(want, gaps); diff != "" {
		t.Errorf("time between starts (-want +got):\n%s", diff)
	}
}

func TestRestart_backoffResetsOnlyAfterUptime(t *testing.T) {
	f := newFixture(t)
	f.up("web", nil)
	crash := func() {
		t.Helper()
		f.do(f.machine.MarkExited(t.Context(), "keel-web", 1))
	}
	crash()
	for range 4 { // delays of 2, 4, 8 and 16 s
		f.pass(time.Minute)
		f.ok("web")
		crash()
	}
	f.pass(time.Minute) // 32 s
	for range 11 {      // running for 50 s
		f.pass(5 * time.Second)
	}
	crash()
	f.pass(time.Second) // 64 s
	f.ok("web")
	crash()
	f.pass(63 * time.Second)
	f.fails("web", "web will be started again after a backoff")
	f.pass(time.Second) // 128 s
	f.ok("web")
	for range 14 { // running for 65 s
		f.pass(5 * time.Second)
		f.ok("web")
	}
	crash()
	f.pass(time.Second)
	f.ok("web")
	crash()
	f.pass(999 * time.Millisecond)
	f.fails("web", "waits until")
	f.pass(time.Millisecond)
	f.ok("web")
}

func TestRepair_limitsOnlyWhenTheyDiffer(t *testing.T) {
	f := newFixture(t)
	f.up("web", nil)
	f.do(f.machine.Driver().Jails.SetLimits(t.Context(), "keel-web", limits(150, 1)))
	f.pass(0) // even during the backoff
	f.ok("web")
	f.equal("steps", f.took("web"), []string{"limit keel-web to 1.5 cpu and 512M of memory"})
	f.do(f.manager.Record(t.Context(), spec("web", func(s *apijail.Spec) { s.Resources = apijail.Resources{CPU: "2", Memory: "1G"} })))
	f.pass(0)
	f.ok("web")
	f.equal("steps", f.took("web"), []string{"limit keel-web to 2 cpu and 1G of memory"})
	if !f.has("limits keel-web cpu=200 memory=1073741824") {
		t.Error(f.contents())
	}
}

func TestRepair_quotaAndNetwork(t *testing.T) {
	f := newFixture(t)
	f.up("web", nil)
	want := f.machine.Contents()
	d := f.machine.Driver()
	f.do(d.Datasets.SetQuota(t.Context(), "tank/keel/volumes/web-data", 5))
	f.do(d.Network.Detach(t.Context(), "kl4b5e57f6eb2f"))
	f.pass(5 * time.Second)
	f.ok("web")
	f.equal("host", f.machine.Contents(), want)
	f.equal("starts", f.machine.Starts("keel-web"), 1)
}

func TestRepair_doesNotMountUnderARunningCommand(t *testing.T) {
	f := newFixture(t)
	f.up("web", nil)
	f.do(f.machine.Driver().Mounts.Unmount(t.Context(), "/tank/keel/jails/web/var/db"))
	f.pass(5 * time.Second)
	f.fails("web", "keel-web is running without this volume")
	f.equal("mounted", f.has("mount /tank/keel/volumes/web-data on /tank/keel/jails/web/var/db"), false)
	f.do(f.machine.MarkExited(t.Context(), "keel-web", 0))
	f.pass(5 * time.Second)
	f.ok("web")
	f.equal("mounted", f.has("mount /tank/keel/volumes/web-data on /tank/keel/jails/web/var/db"), true)
}

// After the node ID changes, a jail gets its new MAC address only at its next start, because
// changing it breaks connections.
func TestRepair_otherMACs(t *testing.T) {
	f := newFixture(t)
	f.up("web", nil)
	macs := func() [2]driver.MAC {
		t.Helper()
		net, err := f.machine.Driver().Network.List(t.Context())
		f.do(err)
		return net.Links["kl4b5e57f6eb2f"].MACs
	}
	before := macs()
	if before[0] == before[1] || before[0][0]&3 != 2 || before[1][0]&3 != 2 {
		t.Errorf("MACs: %v", before)
	}
	f.node = "other"
	f.start()
	f.pass(5 * time.Second)
	f.ok("web")
	f.equal("MACs of the running jail", macs(), before)
	f.do(f.machine.MarkExited(t.Context(), "keel-web", 1))
	f.pass(5 * time.Second)
	f.ok("web")
	if after := macs(); after[0] == before[0] || after[1] == before[1] {
		t.Errorf("two nodes have the MACs %v and %v", before, after)
	}
}

// keel apply --wait would take that for a crash.
func TestFinish_neverShowsAsBackOff(t *testing.T) {
	f := newFixture(t)

	var phases []jailapi.Phase
	f.runOptions.Hook = func(context.Context, int, drift.Step, *drift.Outcome) error {
		phases = append(phases, f.first().Phase)
		return nil
	}

	f.start()
	f.up("job", policy(apijail.OnFailure))
	f.do(f.machine.MarkExited(t.Context(), "keel-job", 0))
	f.pass(5 * time.Second)

	if slices.Contains(phases, jailapi.BackOff) || f.first().Phase != jailapi.Stopped {
		t.Errorf("the phases are %v, and then %s", phases, f.first().Phase)
	}
}
