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
	b := newFixture(t)
	b.up("web", nil)
	d := b.machine.Driver()
	b.do(b.machine.MarkExited(t.Context(), "keel-web", 1))
	b.do(d.Network.Detach(t.Context(), "kl4b5e57f6eb2f"))
	b.do(d.Jails.RemoveLimits(t.Context(), "keel-web"))
	b.pass(5 * time.Second)
	b.ok("web")
	b.equal("steps", b.took("web"), []string{
		"attach keel-web to keel0 by kl4b5e57f6eb2f with 10.0.60.5/24",
		"limit keel-web to 1.5 cpu and 512M of memory",
		"start /usr/local/sbin/web in keel-web",
		"record that web was started",
	})
	b.running("web", true)
}

// Files that the command left behind could redirect a mount out of the jail.
func TestRestart_mountsBeforeTheJailExists(t *testing.T) {
	b := newFixture(t)
	b.up("web", nil)
	want := b.machine.Contents()
	b.do(b.machine.MarkExited(t.Context(), "keel-web", 1))
	b.do(b.machine.Driver().Mounts.Unmount(t.Context(), "/tank/keel/jails/web/var/db"))
	b.pass(5 * time.Second)
	b.ok("web")
	b.equal("steps", b.took("web"), []string{
		"destroy jail keel-web, to mount web-data before it is created again",
		"record that web is being created",
		"mount tank/keel/volumes/web-data at /var/db of keel-web",
		"create jail keel-web",
		"attach keel-web to keel0 by kl4b5e57f6eb2f with 10.0.60.5/24",
		"start /usr/local/sbin/web in keel-web",
		"record that web was started",
	})
	b.equal("host", b.machine.Contents(), want)
}

// TestRestart_changedSymlink: a jail may change where the path of its volume leads.
func TestRestart_changedSymlink(t *testing.T) {
	b := newFixture(t)
	to := "/srv/a"
	b.wrap = func(d *driver.Driver) { d.Mounts = linked{d.Mounts, &to} }
	b.start()
	mounted := func(place string) {
		t.Helper()
		mounts := slices.DeleteFunc(b.contents(), func(line string) bool { return !strings.HasPrefix(line, "mount ") })
		b.equal("mounts", mounts, []string{"mount /tank/keel/volumes/web-data on /tank/keel/jails/web" + place})
	}
	b.up("web", nil)
	mounted("/srv/a")
	b.pass(5 * time.Second)
	b.ok("web")
	b.equal("steps of the next pass", b.took("web"), []string(nil))
	to = "/srv/b"
	b.pass(5 * time.Second)
	b.fails("web", "keel-web runs without it")
	b.do(b.machine.MarkExited(t.Context(), "keel-web", 1))
	b.pass(5 * time.Second)
	b.ok("web")
	b.running("web", true)
	mounted("/srv/b")
	to = "/srv/c"
	b.do(b.manager.RecordDelete(t.Context(), "web"))
	b.pass(time.Minute)
	b.ok("web")
	b.equal("host", b.contents(), []string{"dataset tank/keel/volumes/web-data quota=8589934592"})
}

func TestRestart_onlyWhatIsMissing(t *testing.T) {
	b := newFixture(t)
	b.up("web", nil)
	b.do(b.machine.MarkExited(t.Context(), "keel-web", 0))
	b.pass(5 * time.Second)
	b.ok("web")
	b.equal("steps", b.took("web")[0], "start /usr/local/sbin/web in keel-web")
	b.equal("starts", b.machine.Starts("keel-web"), 2)
}

func TestRestart_failureLeavesTheJailAndBacksOff(t *testing.T) {
	b := newFixture(t)
	b.up("web", nil)
	b.do(b.machine.MarkExited(t.Context(), "keel-web", 1))
	before := b.contents()
	b.machine.Fail("start", "keel-web", errors.New("broken"))
	b.pass(5 * time.Second)
	b.fails("web", "start keel-web: broken")
	b.equal("host", b.contents(), before)
	b.machine.Fail("start", "keel-web", nil)
	b.pass(1999 * time.Millisecond)
	b.fails("web", "waits until")
	b.pass(time.Millisecond)
	b.ok("web")
	b.running("web", true)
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
			b := newFixture(t)
			b.up("web", policy(tt.policy))
			b.do(b.machine.MarkExited(t.Context(), "keel-web", tt.status))
			if tt.forgotten {
				b.do(b.machine.ForgetExits(t.Context()))
			}
			b.pass(5 * time.Second)
			b.ok("web")
			b.running("web", tt.want)
		})
	}
}

func TestRestart_neverIsStillCreatedAfterReboot(t *testing.T) {
	b := newFixture(t)
	b.up("web", policy(apijail.Never))
	b.do(b.machine.Reboot(t.Context()))
	b.pass(5 * time.Second)
	b.ok("web")
	b.running("web", true)
}

// The command exits right after every start, with a pass every five seconds.
func TestRestart_backoff(t *testing.T) {
	b := newFixture(t)
	b.up("web", nil)
	start, last := b.now, b.now
	var gaps []time.Duration
	for b.now.Sub(start) < 30*time.Minute {
		b.do(b.machine.MarkExited(t.Context(), "keel-web", 1))
		before := b.machine.Starts("keel-web")
		b.pass(5 * time.Second)
		if b.machine.Starts("keel-web") > before {
			gaps = append(gaps, b.now.Sub(last))
			last = b.now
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
	b := newFixture(t)
	b.up("web", nil)
	crash := func() {
		t.Helper()
		b.do(b.machine.MarkExited(t.Context(), "keel-web", 1))
	}
	crash()
	for range 4 { // delays of 2, 4, 8 and 16 s
		b.pass(time.Minute)
		b.ok("web")
		crash()
	}
	b.pass(time.Minute) // 32 s
	for range 11 {      // running for 50 s
		b.pass(5 * time.Second)
	}
	crash()
	b.pass(time.Second) // 64 s
	b.ok("web")
	crash()
	b.pass(63 * time.Second)
	b.fails("web", "web is started again after a backoff")
	b.pass(time.Second) // 128 s
	b.ok("web")
	for range 14 { // running for 65 s
		b.pass(5 * time.Second)
		b.ok("web")
	}
	crash()
	b.pass(time.Second)
	b.ok("web")
	crash()
	b.pass(999 * time.Millisecond)
	b.fails("web", "waits until")
	b.pass(time.Millisecond)
	b.ok("web")
}

func TestRepair_limitsOnlyWhenTheyDiffer(t *testing.T) {
	b := newFixture(t)
	b.up("web", nil)
	b.do(b.machine.Driver().Jails.SetLimits(t.Context(), "keel-web", limits(150, 1)))
	b.pass(0) // even during the backoff
	b.ok("web")
	b.equal("steps", b.took("web"), []string{"limit keel-web to 1.5 cpu and 512M of memory"})
	b.do(b.manager.Record(t.Context(), spec("web", func(s *apijail.Spec) { s.Resources = apijail.Resources{CPU: "2", Memory: "1G"} })))
	b.pass(0)
	b.ok("web")
	b.equal("steps", b.took("web"), []string{"limit keel-web to 2 cpu and 1G of memory"})
	if !b.has("limits keel-web cpu=200 memory=1073741824") {
		t.Error(b.contents())
	}
}

func TestRepair_quotaAndNetwork(t *testing.T) {
	b := newFixture(t)
	b.up("web", nil)
	want := b.machine.Contents()
	d := b.machine.Driver()
	b.do(d.Datasets.SetQuota(t.Context(), "tank/keel/volumes/web-data", 5))
	b.do(d.Network.Detach(t.Context(), "kl4b5e57f6eb2f"))
	b.pass(5 * time.Second)
	b.ok("web")
	b.equal("host", b.machine.Contents(), want)
	b.equal("starts", b.machine.Starts("keel-web"), 1)
}

func TestRepair_doesNotMountUnderARunningCommand(t *testing.T) {
	b := newFixture(t)
	b.up("web", nil)
	b.do(b.machine.Driver().Mounts.Unmount(t.Context(), "/tank/keel/jails/web/var/db"))
	b.pass(5 * time.Second)
	b.fails("web", "keel-web runs without it")
	b.equal("mounted", b.has("mount /tank/keel/volumes/web-data on /tank/keel/jails/web/var/db"), false)
	b.do(b.machine.MarkExited(t.Context(), "keel-web", 0))
	b.pass(5 * time.Second)
	b.ok("web")
	b.equal("mounted", b.has("mount /tank/keel/volumes/web-data on /tank/keel/jails/web/var/db"), true)
}

// After the node ID changes, a jail gets its new MAC address only at its next start, because
// changing it breaks connections.
func TestRepair_otherMACs(t *testing.T) {
	b := newFixture(t)
	b.up("web", nil)
	macs := func() [2]driver.MAC {
		t.Helper()
		net, err := b.machine.Driver().Network.List(t.Context())
		b.do(err)
		return net.Links["kl4b5e57f6eb2f"].MACs
	}
	before := macs()
	if before[0] == before[1] || before[0][0]&3 != 2 || before[1][0]&3 != 2 {
		t.Errorf("MACs: %v", before)
	}
	b.node = "other"
	b.start()
	b.pass(5 * time.Second)
	b.ok("web")
	b.equal("MACs of the running jail", macs(), before)
	b.do(b.machine.MarkExited(t.Context(), "keel-web", 1))
	b.pass(5 * time.Second)
	b.ok("web")
	if after := macs(); after[0] == before[0] || after[1] == before[1] {
		t.Errorf("two nodes have the MACs %v and %v", before, after)
	}
}

// keel apply --wait would take that for a crash.
func TestFinish_neverShowsAsBackOff(t *testing.T) {
	b := newFixture(t)

	var phases []jailapi.Phase
	b.runOptions.Hook = func(context.Context, int, drift.Step, *drift.Outcome) error {
		phases = append(phases, b.first().Phase)
		return nil
	}

	b.start()
	b.up("job", policy(apijail.OnFailure))
	b.do(b.machine.MarkExited(t.Context(), "keel-job", 0))
	b.pass(5 * time.Second)

	if slices.Contains(phases, jailapi.BackOff) || b.first().Phase != jailapi.Stopped {
		t.Errorf("the phases are %v, and then %s", phases, b.first().Phase)
	}
}
