package manager_test

import (
	"context"
	"errors"
	"testing"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/driver"
)

type withoutMemoryLimit struct{ driver.Jails }

func (w withoutMemoryLimit) SetLimits(ctx context.Context, name string, l driver.Limits) error {
	l.Memory = 0

	return w.Jails.SetLimits(ctx, name, l)
}

func TestStatus_reportsOnlyDeclaredLimitsAsUnenforced(t *testing.T) {
	for _, want := range []string{"", "no controller"} {
		f := newFixture(t)
		f.wrap = func(d *driver.Driver) {
			d.Jails = withoutMemoryLimit{d.Jails}
			d.UnenforcedLimits.Memory = "no controller"
		}
		f.start()

		f.up("web", func(s *apijail.Spec) {
			s.Resources.CPU = "1"
			if want == "" {
				s.Resources.Memory = ""
			}
		})

		limits, err := f.machine.Driver().Jails.Limits(t.Context())
		f.do(err)

		f.equal("limits", limits["keel-web"], driver.Limits{CPU: 100, PIDs: apijail.DefaultPIDs})
		f.equal("reason", f.status().Limits.NotEnforced, want)
	}
}

func TestRestart_stopsNoJailThatWouldNotStartAgain(t *testing.T) {
	var refusal error

	refusing := func(f *fixture) {
		f.wrap = func(d *driver.Driver) {
			d.CheckSandbox = func(context.Context, driver.Sandbox) error { return refusal }
		}
	}

	runLiveAfter(t, refusing, func(l *live) {
		_, err := l.manager.Apply(l.Context(), spec("web", nil), false)
		l.do(err)

		refusal = errors.New("no runtime")

		_, err = l.manager.Restart(l.Context(), "web")
		l.says(err, "would not start again: no runtime")
		l.running("web", true)

		_, err = l.manager.Stop(l.Context(), "web")
		if err != nil {
			l.Errorf("stop: %v", err)
		}
	})
}
