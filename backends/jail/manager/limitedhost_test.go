package manager_test

import (
	"context"
	"errors"
	"testing"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/driver"
)

type withoutMemoryLimit struct{ driver.Jails }

func (j withoutMemoryLimit) SetLimits(ctx context.Context, name string, l driver.Limits) error {
	l.Memory = 0

	return j.Jails.SetLimits(ctx, name, l)
}

func TestStatus_reportsOnlyDeclaredLimitsAsUnenforced(t *testing.T) {
	for _, want := range []string{"", "no controller"} {
		b := newFixture(t)
		b.wrap = func(d *driver.Driver) {
			d.Jails = withoutMemoryLimit{d.Jails}
			d.UnenforcedLimits.Memory = "no controller"
		}
		b.start()

		b.up("web", func(s *apijail.Spec) {
			s.Resources.CPU = "1"
			if want == "" {
				s.Resources.Memory = ""
			}
		})

		limits, err := b.machine.Driver().Jails.Limits(t.Context())
		b.do(err)

		b.equal("limits", limits["keel-web"], driver.Limits{CPU: 100, PIDs: apijail.DefaultPIDs})
		b.equal("reason", b.status().Limits.NotEnforced, want)
	}
}

func TestRestart_stopsNoJailThatWouldNotStartAgain(t *testing.T) {
	var refusal error

	refusing := func(b *fixture) {
		b.wrap = func(d *driver.Driver) {
			d.CheckSandbox = func(context.Context, driver.Sandbox) error { return refusal }
		}
	}

	runLiveAfter(t, refusing, func(b *live) {
		_, err := b.manager.Apply(b.Context(), spec("web", nil), false)
		b.do(err)

		refusal = errors.New("no runtime")

		_, err = b.manager.Restart(b.Context(), "web")
		b.says(err, "would not start again: no runtime")
		b.running("web", true)

		_, err = b.manager.Stop(b.Context(), "web")
		if err != nil {
			b.Errorf("stop: %v", err)
		}
	})
}
