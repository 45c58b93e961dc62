package manager_test

import (
	"context"
	"testing"
	"time"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/core/command"
)

type blockedPorts struct{ blockedNetwork }

func (p blockedPorts) List(ctx context.Context) (driver.Net, error) {
	listed, err := p.blockedNetwork.List(ctx)
	listed.PortsBlocked = true

	return listed, err
}

func TestStatus_aJailWithDeadPortsIsNotReady(t *testing.T) {
	for hostIP, wantReady := range map[string]bool{"": false, "127.0.0.1": true} {
		f := newFixture(t)
		f.wrap = func(d *driver.Driver) { d.Network = blockedPorts{blockedNetwork{d.Network}} }
		f.start()

		f.up("web", func(s *apijail.Spec) { s.Ports = []apijail.Port{{ContainerPort: 80, HostPort: 80, HostIP: hostIP}} })
		f.pass(settleTime)

		f.equal("ready", f.first().Ready, wantReady)
		f.equal("blocked", f.first().Blocked, !wantReady)
	}
}

// closedPort lists a firewall that blocks nothing but the host's port 8080.
type closedPort struct{ blockedNetwork }

func (p closedPort) List(ctx context.Context) (driver.Net, error) {
	listed, err := p.blockedNetwork.List(ctx)
	listed.BlocksOnly = []int{8080}

	return listed, err
}

func TestStatus_aClosedPortConcernsOnlyItsJail(t *testing.T) {
	for hostPort, wantWarning := range map[int]bool{8080: true, 80: false} {
		f := newFixture(t)
		f.wrap = func(d *driver.Driver) { d.Network = closedPort{blockedNetwork{d.Network}} }
		f.start()

		f.up("web", func(s *apijail.Spec) { s.Ports = []apijail.Port{{ContainerPort: 8080, HostPort: hostPort}} })
		f.pass(settleTime)

		f.equal("has a warning", f.first().Warning != "", wantWarning)
	}
}

type failingChecks struct{ driver.Jails }

func (failingChecks) Exec(context.Context, string, driver.Command, command.Streams) (int, error) {
	return 1, nil
}

func TestStatus_unhealthyOnlyAfterDockersRetries(t *testing.T) {
	failing := func(f *fixture) {
		f.wrap = func(d *driver.Driver) { d.Jails = failingChecks{d.Jails} }
	}

	runLiveAfter(t, failing, func(l *live) {
		check := &apijail.Probe{Schedule: apijail.DockerSchedule, Exec: &apijail.ExecAction{Command: []string{"check"}}}
		db := spec("db", func(s *apijail.Spec) { s.ReadinessProbe = check })

		for _, j := range []*apijail.Jail{db, dependent("web", "db", apijail.Ready)} {
			_, err := l.manager.Apply(l.Context(), j, false)
			l.do(err)
		}

		for _, unhealthy := range []bool{false, true} {
			l.elapse(25 * time.Second)
			l.equal("unhealthy", l.statusOf("db").Unhealthy, unhealthy)
			l.equal("its dependant is worth waiting for", l.statusOf("web").Progressing, !unhealthy)
		}
	})
}
