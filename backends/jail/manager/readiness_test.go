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

func (n blockedPorts) List(ctx context.Context) (driver.Net, error) {
	listed, err := n.blockedNetwork.List(ctx)
	listed.PortsBlocked = true

	return listed, err
}

func TestStatus_aJailWithDeadPortsIsNotReady(t *testing.T) {
	for hostIP, wantReady := range map[string]bool{"": false, "127.0.0.1": true} {
		b := newFixture(t)
		b.wrap = func(d *driver.Driver) { d.Network = blockedPorts{blockedNetwork{d.Network}} }
		b.start()

		b.up("web", func(s *apijail.Spec) { s.Ports = []apijail.Port{{ContainerPort: 80, HostPort: 80, HostIP: hostIP}} })
		b.pass(settleTime)

		b.equal("ready", b.first().Ready, wantReady)
		b.equal("blocked", b.first().Blocked, !wantReady)
	}
}

type failingChecks struct{ driver.Jails }

func (failingChecks) Exec(context.Context, string, driver.Command, command.Streams) (int, error) {
	return 1, nil
}

func TestStatus_unhealthyOnlyAfterDockersRetries(t *testing.T) {
	failing := func(b *fixture) {
		b.wrap = func(d *driver.Driver) { d.Jails = failingChecks{d.Jails} }
	}

	runLiveAfter(t, failing, func(b *live) {
		check := &apijail.Probe{Schedule: apijail.DockerSchedule, Exec: &apijail.ExecAction{Command: []string{"check"}}}
		db := spec("db", func(s *apijail.Spec) { s.ReadinessProbe = check })

		for _, j := range []*apijail.Jail{db, dependent("web", "db", apijail.Ready)} {
			_, err := b.manager.Apply(b.Context(), j, false)
			b.do(err)
		}

		for _, unhealthy := range []bool{false, true} {
			b.elapse(25 * time.Second)
			b.equal("unhealthy", b.statusOf("db").Unhealthy, unhealthy)
			b.equal("its dependant is worth waiting for", b.statusOf("web").Progressing, !unhealthy)
		}
	})
}
