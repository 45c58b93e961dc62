package manager_test

import (
	"errors"
	"testing"
	"time"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/core/drift"
)

func (b *fixture) status() jailapi.JailStatus {
	b.Helper()
	list := b.manager.Status()
	if len(list) != 1 {
		b.Fatalf("statuses: %+v", list)
	}
	return list[0]
}

func TestStatus_lifecycle(t *testing.T) {
	b := newFixture(t)
	code := func(n int) *int { return &n }
	phase := func(want jailapi.Phase) {
		t.Helper()
		b.equal("phase", b.status().Phase, want)
	}
	onFailure := func(s *apijail.Spec) { s.RestartPolicy = apijail.OnFailure }
	b.do(b.manager.Record(t.Context(), spec("web", onFailure)))
	phase(jailapi.Pending)

	b.machine.Fail("create", "keel-web", errors.New("broken\nbadly"))
	b.pass(0)
	phase(jailapi.BackOff)
	b.equal("error", b.status().LastError, "create jail keel-web: create keel-web: broken badly")
	b.equal("back-off", b.status().Backoff, jailapi.Backoff{RetryIn: code(1), Delay: code(2)})
	b.machine.Fail("create", "keel-web", nil)

	b.pass(time.Second)
	started := b.now
	s := b.status()
	if s.PID == 0 || s.ObservedSince.IsZero() {
		t.Errorf("status: %+v", s)
	}
	s.PID, s.ObservedSince = 0, time.Time{}
	b.equal("running", s, jailapi.JailStatus{
		Name: "web", Record: jailapi.Record{Spec: spec("web", onFailure)}, Phase: jailapi.Running, Running: true, StartedAt: &started, Message: "starting",
		Address: "10.0.60.5", Limits: jailapi.Limits{CPU: "1.5", Memory: "512M"},
		Volumes: []jailapi.MountedState{{Name: "web-data", MountPath: "/var/db", Size: "8G", Mounted: true}},
	})

	b.do(b.machine.MarkExited(t.Context(), "keel-web", 3))
	b.pass(time.Second) // within the backoff
	ended := b.now
	phase(jailapi.BackOff)
	b.fails("web", "web is started again after a backoff, command exited with status 3")
	b.pass(time.Second)
	phase(jailapi.Running)
	b.equal("restarts", b.status().Restarts, 1)
	b.equal("last exit", b.status().LastExit, &jailapi.Exit{Code: code(3), At: &ended})

	b.machine.Fail("list jails", "", errors.New("no response"))
	b.pass(time.Minute)
	phase(jailapi.Unknown)
	b.equal("running", b.status().Running, false)
	b.machine.Fail("list jails", "", nil)

	b.do(b.machine.MarkExited(t.Context(), "keel-web", 0))
	b.pass(time.Minute)
	phase(jailapi.Stopped)
	b.start()
	phase(jailapi.Stopped)
	b.pass(0)
	phase(jailapi.Stopped)
	b.equal("last exit", b.status().LastExit, &jailapi.Exit{Code: code(0)})

	b.machine.Fail("destroy jail", "keel-web", errors.New("broken"))
	b.do(b.manager.RecordDelete(t.Context(), "web"))
	b.pass(0)
	phase(jailapi.Deleting)
	b.machine.Fail("destroy jail", "keel-web", nil)
	b.pass(time.Minute)
	b.equal("statuses after the deletion", len(b.manager.Status()), 0)
}

// An unknown exit status counts as a failure.
func TestStatus_unknownExit(t *testing.T) {
	b := newFixture(t)
	b.up("web", policy(apijail.OnFailure))
	b.do(b.machine.MarkExited(t.Context(), "keel-web", 0))
	b.do(b.machine.ForgetExits(t.Context()))
	b.pass(0)
	ended := b.now
	b.fails("web", ", command exited with status unknown")
	b.pass(time.Millisecond)
	b.pass(time.Second)
	b.running("web", true)
	b.equal("last exit", b.status().LastExit, &jailapi.Exit{At: &ended})
}

func TestStatus_withoutLimits(t *testing.T) {
	b := newFixture(t)
	b.do(b.machine.WithoutLimits(t.Context(), "set kern.racct.enable=1"))
	b.up("web", nil)
	b.equal("limits", b.status().Limits.NotEnforced, "limits are not supported by this host: set kern.racct.enable=1")
}

// TestStrays_ofJails: a dataset inside the root file system of a jail is not a jail, and neither is a held root.
func TestStrays_ofJails(t *testing.T) {
	b := newFixture(t)
	b.up("web", nil)
	for _, name := range []string{"old", "web/data", "held"} {
		b.do(b.machine.AddImage(t.Context(), "tank/keel/jails/"+name))
	}
	b.write("held.retired.json", `{"formatVersion":1,"root":"held"}`)
	strays, err := b.manager.Unmanaged(t.Context())
	b.do(err)
	b.equal("strays", strays, []string{"old"})
}

// The command gets SIGTERM and time to exit. Other jails do not wait for it.
func TestDelete_grace(t *testing.T) {
	b := newFixture(t)
	b.up("web", func(s *apijail.Spec) { s.StopGracePeriod = "3s" })
	b.machine.Fail("stop", "keel-web", errors.New("ignored"))
	b.do(b.manager.RecordDelete(t.Context(), "web"))
	b.pass(0)
	b.fails("web", "stop keel-web: ignored")
	for later := range 3 {
		b.pass(time.Duration(later) * 999 * time.Millisecond)
		wait := new(drift.Wait)
		if err := b.result("web").Err; !errors.As(err, &wait) || wait.Until.Sub(b.now) <= 0 || wait.Until.Sub(b.now) > 3*time.Second {
			t.Errorf("got %v", err)
		}
		b.running("web", true)
	}
	b.pass(5 * time.Millisecond)
	b.ok("web")
	b.equal("records", b.records(), []string(nil))
}

// A coarse clock can give two starts the same time.
func TestStatus_exitOfARestartWithTheSameStartTime(t *testing.T) {
	b := newFixture(t)
	b.up("web", nil)
	b.do(b.machine.MarkExited(t.Context(), "keel-web", 1))

	b.do(b.manager.Record(t.Context(), spec("web", func(s *apijail.Spec) { s.Args = []string{"new"} })))
	b.pass(0)
	b.pass(0)
	b.running("web", true)

	b.do(b.machine.MarkExited(t.Context(), "keel-web", 2))
	b.pass(0)
	b.equal("error", b.status().LastError, "")
	if exit := b.status().LastExit; exit == nil || *exit.Code != 2 {
		t.Errorf("last exit: %v", exit)
	}
}

func TestProbes_overTheNetworkPassOnASimulatedHost(t *testing.T) {
	runLive(t, func(b *live) {
		b.applyWith("web", func(s *apijail.Spec) {
			s.ReadinessProbe = &apijail.Probe{HTTPGet: &apijail.HTTPGetAction{Path: "/", Port: 80}}
		})

		b.elapse(10 * time.Second)
		b.equal("ready", b.statusOf("web").Ready, true)
	})
}
