package manager_test

import (
	"context"
	"testing"
	"time"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/wait"
)

// These tests are about what the driver of FreeBSD reports, and that of Linux does not.

// slowEntry lists every command as one that has not entered its jail yet.
type slowEntry struct{ driver.Jails }

func (s slowEntry) List(ctx context.Context) (map[string]driver.Running, error) {
	list, err := s.Jails.List(ctx)
	for name, running := range list {
		running.Starting = running.Alive
		list[name] = running
	}

	return list, err
}

func TestStatus_aCommandThatHasNotBegunIsNotReady(t *testing.T) {
	f := newFixture(t)
	f.wrap = func(d *driver.Driver) { d.Jails = slowEntry{d.Jails} }
	f.start()

	f.up("web", nil)
	f.pass(time.Minute)

	f.equal("ready", f.first().Ready, false)
}

// throttled answers each probe after a pause.
type throttled struct{ driver.Jails }

func (throttled) Exec(ctx context.Context, _ string, _ driver.Command, _ command.Streams) (int, error) {
	return 0, wait.Sleep(ctx, 8*time.Second)
}

func TestProbe_waitsForACommandThatItsLimitHasPaused(t *testing.T) {
	pausing := func(f *fixture) {
		f.wrap = func(d *driver.Driver) {
			d.CPULimitDelay = 10 * time.Second
			d.Jails = throttled{d.Jails}
		}
	}

	runLiveAfter(t, pausing, func(l *live) {
		apply := func(name string, cpu apijail.CPU) {
			_, err := l.manager.Apply(l.Context(), spec(name, func(s *apijail.Spec) {
				assigned(s)
				s.Resources.CPU = cpu
				s.LivenessProbe = &apijail.Probe{Exec: &apijail.ExecAction{Command: []string{"true"}}}
			}), false)
			l.do(err)
		}

		apply("limited", "0.2")
		apply("free", "")
		apply("limited-later", "")
		apply("freed-later", "0.2")
		l.elapse(5 * time.Second)

		apply("limited-later", "0.2")
		apply("freed-later", "")
		l.elapse(2 * time.Minute)

		l.equal("restarts with a limit", l.statusOf("limited").Restarts, 0)
		l.equal("restarts with a limit that was added", l.statusOf("limited-later").Restarts, 0)
		l.equal("restarted without one", l.statusOf("free").Restarts > 0, true)
		l.equal("restarted after it was removed", l.statusOf("freed-later").Restarts > 0, true)
	})
}

// blockedNetwork lists another firewall.
type blockedNetwork struct{ driver.Network }

func (n blockedNetwork) List(ctx context.Context) (driver.Net, error) {
	listed, err := n.Network.List(ctx)
	listed.Blocked = "a chain drops incoming packets"

	return listed, err
}

func TestStatus_namesAnotherFirewallWhileTheCommandKeepsExiting(t *testing.T) {
	blocked := func(f *fixture) {
		f.wrap = func(d *driver.Driver) { d.Network = blockedNetwork{d.Network} }
	}

	runLiveAfter(t, blocked, func(l *live) {
		_, err := l.manager.Apply(l.Context(), spec("web", func(s *apijail.Spec) {
			assigned(s)
			s.Command = []string{"/exit", "1", "after", "1s"}
		}), false)
		l.do(err)
		l.elapse(10 * time.Minute)

		status := l.statusOf("web")
		l.equal("running", status.Running, false)
		l.equal("warning", status.Warning, "a chain drops incoming packets")
	})
}

func TestLimits_areOptionalAndMayBeSoft(t *testing.T) {
	f := newFixture(t)
	f.wrap = func(d *driver.Driver) { d.SoftMemoryLimits = true }
	f.start()

	steps := []struct {
		resources apijail.Resources
		want      driver.Limits
		soft      bool
	}{
		{apijail.Resources{CPU: "1", Memory: "8M"}, driver.Limits{CPU: 100, Memory: 8 << 20}, true},
		{apijail.Resources{Memory: "8M", HardMemoryLimit: true}, driver.Limits{Memory: 8 << 20, HardMemory: true}, false},
		{apijail.Resources{Memory: "8M"}, driver.Limits{Memory: 8 << 20}, true},
		{apijail.Resources{}, driver.Limits{}, false},
	}

	for _, step := range steps {
		f.up("web", func(s *apijail.Spec) { s.Resources = step.resources })

		limits, err := f.machine.Driver().Jails.Limits(t.Context())
		f.do(err)

		step.want.PIDs = apijail.DefaultPIDs
		f.equal("limits", limits["keel-web"], step.want)
		f.equal("soft", f.first().Limits.SoftMemory, step.soft)
	}
}

// brokenLink lists a fault until the link is attached again.
type brokenLink struct {
	driver.Network
	fault string
}

func (b *brokenLink) List(ctx context.Context) (driver.Net, error) {
	net, err := b.Network.List(ctx)
	for name, link := range net.Links {
		link.Fault = b.fault
		net.Links[name] = link
	}

	return net, err
}

func (b *brokenLink) Attach(ctx context.Context, l driver.Link) error {
	b.fault = ""
	return b.Network.Attach(ctx, l)
}

func TestNetwork_aFaultIsDriftAndIsRepaired(t *testing.T) {
	f := newFixture(t)
	network := &brokenLink{Network: f.machine.Driver().Network}
	f.wrap = func(d *driver.Driver) { d.Network = network }
	f.start()
	f.up("web", nil)

	network.fault = "the jail has no default route"
	_, differ, _ := f.compared(spec("web", nil))
	f.equal("fields that differ", differ, []string{"network.state"})

	f.pass(time.Minute)
	f.ok("web")
	f.equal("fault", network.fault, "")
}

func TestStatus_aMissingBaseImageEndsTheWait(t *testing.T) {
	f := newFixture(t)

	f.do(f.manager.Record(t.Context(), spec("web", func(s *apijail.Spec) { s.Image = "base/none" })))
	f.pass(0)
	f.equal("failed", f.first().PullFailed, true)

	f.do(f.machine.AddImage(t.Context(), pool+"/keel/base/none"))
	f.pass(time.Minute)
	f.equal("failed after the import", f.first().PullFailed, false)
}
