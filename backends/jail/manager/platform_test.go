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
	b := newFixture(t)
	b.wrap = func(d *driver.Driver) { d.Jails = slowEntry{d.Jails} }
	b.start()

	b.up("web", nil)
	b.pass(time.Minute)

	b.equal("ready", b.first().Ready, false)
}

// throttled answers each probe after a pause.
type throttled struct{ driver.Jails }

func (throttled) Exec(ctx context.Context, _ string, _ driver.Command, _ command.Streams) (int, error) {
	return 0, wait.Sleep(ctx, 8*time.Second)
}

func TestProbe_waitsForACommandThatItsLimitHasPaused(t *testing.T) {
	pausing := func(b *fixture) {
		b.wrap = func(d *driver.Driver) {
			d.CPULimitDelay = 10 * time.Second
			d.Jails = throttled{d.Jails}
		}
	}

	runLiveAfter(t, pausing, func(b *live) {
		apply := func(name string, cpu apijail.CPU) {
			_, err := b.manager.Apply(b.Context(), spec(name, func(s *apijail.Spec) {
				assigned(s)
				s.Resources.CPU = cpu
				s.LivenessProbe = &apijail.Probe{Exec: &apijail.ExecAction{Command: []string{"true"}}}
			}), false)
			b.do(err)
		}

		apply("limited", "0.2")
		apply("free", "")
		apply("limited-later", "")
		apply("freed-later", "0.2")
		b.elapse(5 * time.Second)

		apply("limited-later", "0.2")
		apply("freed-later", "")
		b.elapse(2 * time.Minute)

		b.equal("restarts with a limit", b.statusOf("limited").Restarts, 0)
		b.equal("restarts with a limit that was added", b.statusOf("limited-later").Restarts, 0)
		b.equal("restarted without one", b.statusOf("free").Restarts > 0, true)
		b.equal("restarted after it was removed", b.statusOf("freed-later").Restarts > 0, true)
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
	blocked := func(b *fixture) {
		b.wrap = func(d *driver.Driver) { d.Network = blockedNetwork{d.Network} }
	}

	runLiveAfter(t, blocked, func(b *live) {
		_, err := b.manager.Apply(b.Context(), spec("web", func(s *apijail.Spec) {
			assigned(s)
			s.Command = []string{"/exit", "1", "after", "1s"}
		}), false)
		b.do(err)
		b.elapse(10 * time.Minute)

		status := b.statusOf("web")
		b.equal("running", status.Running, false)
		b.equal("warning", status.Warning, "a chain drops incoming packets")
	})
}

func TestLimits_areOptionalAndMayBeSoft(t *testing.T) {
	b := newFixture(t)
	b.wrap = func(d *driver.Driver) { d.SoftMemoryLimits = true }
	b.start()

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
		b.up("web", func(s *apijail.Spec) { s.Resources = step.resources })

		limits, err := b.machine.Driver().Jails.Limits(t.Context())
		b.do(err)

		step.want.PIDs = apijail.DefaultPIDs
		b.equal("limits", limits["keel-web"], step.want)
		b.equal("soft", b.first().Limits.SoftMemory, step.soft)
	}
}

// brokenLink lists a fault until the link is attached again.
type brokenLink struct {
	driver.Network
	fault string
}

func (n *brokenLink) List(ctx context.Context) (driver.Net, error) {
	net, err := n.Network.List(ctx)
	for name, link := range net.Links {
		link.Fault = n.fault
		net.Links[name] = link
	}

	return net, err
}

func (n *brokenLink) Attach(ctx context.Context, l driver.Link) error {
	n.fault = ""
	return n.Network.Attach(ctx, l)
}

func TestNetwork_aFaultIsDriftAndIsRepaired(t *testing.T) {
	b := newFixture(t)
	network := &brokenLink{Network: b.machine.Driver().Network}
	b.wrap = func(d *driver.Driver) { d.Network = network }
	b.start()
	b.up("web", nil)

	network.fault = "the jail has no default route"
	_, differ, _ := b.compared(spec("web", nil))
	b.equal("fields that differ", differ, []string{"network.state"})

	b.pass(time.Minute)
	b.ok("web")
	b.equal("fault", network.fault, "")
}

func TestStatus_aMissingBaseImageEndsTheWait(t *testing.T) {
	b := newFixture(t)

	b.do(b.manager.Record(t.Context(), spec("web", func(s *apijail.Spec) { s.Image = "base/none" })))
	b.pass(0)
	b.equal("failed", b.first().PullFailed, true)

	b.do(b.machine.AddImage(t.Context(), pool+"/keel/base/none"))
	b.pass(time.Minute)
	b.equal("failed after the import", b.first().PullFailed, false)
}
