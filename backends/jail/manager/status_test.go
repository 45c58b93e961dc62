package manager_test

import (
	"errors"
	"testing"
	"time"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/core/drift"
)

func (f *fixture) status() jailapi.JailStatus {
	f.Helper()
	list := f.manager.Status()
	if len(list) != 1 {
		f.Fatalf("statuses: %+v", list)
	}
	return list[0]
}

func TestStatus_lifecycle(t *testing.T) {
	f := newFixture(t)
	code := func(n int) *int { return &n }
	phase := func(want jailapi.Phase) {
		t.Helper()
		f.equal("phase", f.status().Phase, want)
	}
	onFailure := func(s *apijail.Spec) { s.RestartPolicy = apijail.OnFailure }
	f.do(f.manager.Record(t.Context(), spec("web", onFailure)))
	phase(jailapi.Pending)

	f.machine.Fail("create", "keel-web", errors.New("broken\nbadly"))
	f.pass(0)
	phase(jailapi.BackOff)
	f.equal("error", f.status().LastError, "create jail keel-web: create keel-web: broken badly")
	f.equal("back-off", f.status().Backoff, jailapi.Backoff{RetryIn: code(1), Delay: code(2)})
	f.machine.Fail("create", "keel-web", nil)

	f.pass(time.Second)
	started := f.now
	s := f.status()
	if s.PID == 0 || s.ObservedSince.IsZero() {
		t.Errorf("status: %+v", s)
	}
	s.PID, s.ObservedSince = 0, time.Time{}
	f.equal("running", s, jailapi.JailStatus{
		Name: "web", Record: jailapi.Record{Spec: spec("web", onFailure)}, Phase: jailapi.Running, Running: true, StartedAt: &started, Message: "starting",
		Address: "10.0.60.5", Limits: jailapi.Limits{CPU: "1.5", Memory: "512M"},
		Volumes: []jailapi.MountedState{{Name: "web-data", MountPath: "/var/db", Size: "8G", Mounted: true}},
	})

	f.do(f.machine.MarkExited(t.Context(), "keel-web", 3))
	f.pass(time.Second) // within the backoff
	ended := f.now
	phase(jailapi.BackOff)
	f.fails("web", "web will be started again after a backoff, command exited with status 3")
	f.pass(time.Second)
	phase(jailapi.Running)
	f.equal("restarts", f.status().Restarts, 1)
	f.equal("last exit", f.status().LastExit, &jailapi.Exit{Code: code(3), At: &ended, RanSeconds: new(1)})

	f.machine.Fail("list jails", "", errors.New("no response"))
	f.pass(time.Minute)
	phase(jailapi.Unknown)
	f.equal("running", f.status().Running, false)
	f.machine.Fail("list jails", "", nil)

	f.do(f.machine.MarkExited(t.Context(), "keel-web", 0))
	f.pass(time.Minute)
	phase(jailapi.Stopped)
	f.start()
	phase(jailapi.Stopped)
	f.pass(0)
	phase(jailapi.Stopped)
	f.equal("last exit", f.status().LastExit, &jailapi.Exit{Code: code(0), RanSeconds: new(120)})

	f.machine.Fail("destroy jail", "keel-web", errors.New("broken"))
	f.do(f.manager.RecordDelete(t.Context(), "web"))
	f.pass(0)
	phase(jailapi.Deleting)
	f.machine.Fail("destroy jail", "keel-web", nil)
	f.pass(time.Minute)
	f.equal("statuses after the deletion", len(f.manager.Status()), 0)
}

// An unknown exit status counts as a failure.
func TestStatus_unknownExit(t *testing.T) {
	f := newFixture(t)
	f.up("web", policy(apijail.OnFailure))
	f.do(f.machine.MarkExited(t.Context(), "keel-web", 0))
	f.do(f.machine.ForgetExits(t.Context()))
	f.pass(0)
	ended := f.now
	f.fails("web", ", command exited with status unknown")
	f.pass(time.Millisecond)
	f.pass(time.Second)
	f.running("web", true)
	f.equal("last exit", f.status().LastExit, &jailapi.Exit{At: &ended, RanSeconds: new(0)})
}

func TestStatus_withoutLimits(t *testing.T) {
	f := newFixture(t)
	f.do(f.machine.WithoutLimits(t.Context(), "set kern.racct.enable=1"))
	f.up("web", nil)
	f.equal("limits", f.status().Limits.NotEnforced, "limits are not supported by this host: set kern.racct.enable=1")
}

// TestStrays_ofJails: a dataset inside the root file system of a jail is not a jail, and neither is a held root.
func TestStrays_ofJails(t *testing.T) {
	f := newFixture(t)
	f.up("web", nil)
	for _, name := range []string{"old", "web/data", "held"} {
		f.do(f.machine.AddImage(t.Context(), "tank/keel/jails/"+name))
	}
	f.write("held.retired.json", `{"formatVersion":1,"root":"held"}`)
	strays, err := f.manager.Unmanaged(t.Context())
	f.do(err)
	f.equal("strays", strays, []string{"old"})
}

// The command gets SIGTERM and time to exit. Other jails do not wait for it.
func TestDelete_grace(t *testing.T) {
	f := newFixture(t)
	f.up("web", func(s *apijail.Spec) { s.StopGracePeriod = "3s" })
	f.machine.Fail("stop", "keel-web", errors.New("ignored"))
	f.do(f.manager.RecordDelete(t.Context(), "web"))
	f.pass(0)
	f.fails("web", "stop keel-web: ignored")
	for later := range 3 {
		f.pass(time.Duration(later) * 999 * time.Millisecond)
		wait := new(drift.Wait)
		if err := f.result("web").Err; !errors.As(err, &wait) || wait.Until.Sub(f.now) <= 0 || wait.Until.Sub(f.now) > 3*time.Second {
			t.Errorf("got %v", err)
		}
		f.running("web", true)
	}
	f.pass(5 * time.Millisecond)
	f.ok("web")
	f.equal("records", f.records(), []string(nil))
}

// A coarse clock can give two starts the same time.
func TestStatus_exitOfARestartWithTheSameStartTime(t *testing.T) {
	f := newFixture(t)
	f.up("web", nil)
	f.do(f.machine.MarkExited(t.Context(), "keel-web", 1))

	f.do(f.manager.Record(t.Context(), spec("web", func(s *apijail.Spec) { s.Args = []string{"new"} })))
	f.pass(0)
	f.pass(0)
	f.running("web", true)

	f.do(f.machine.MarkExited(t.Context(), "keel-web", 2))
	f.pass(0)
	f.equal("error", f.status().LastError, "")
	if exit := f.status().LastExit; exit == nil || *exit.Code != 2 {
		t.Errorf("last exit: %v", exit)
	}
}

func TestProbes_overTheNetworkPassOnASimulatedHost(t *testing.T) {
	runLive(t, func(l *live) {
		l.applyWith("web", func(s *apijail.Spec) {
			s.ReadinessProbe = &apijail.Probe{HTTPGet: &apijail.HTTPGetAction{Path: "/", Port: 80}}
		})

		l.elapse(10 * time.Second)
		l.equal("ready", l.statusOf("web").Ready, true)
	})
}
