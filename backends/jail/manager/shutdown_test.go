package manager_test

import (
	"context"
	"testing"
	"time"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/driver"
)

// deaf has a command that ignores the stop signal.
type deaf struct {
	driver.Jails

	name string
}

func (d deaf) Stop(ctx context.Context, name string) error {
	if name == d.name {
		return nil
	}

	return d.Jails.Stop(ctx, name)
}

func TestShutdown_stopsDependantsFirst(t *testing.T) {
	slowWorker := func(f *fixture) {
		f.wrap = func(d *driver.Driver) { d.Jails = deaf{d.Jails, "keel-worker"} }
	}

	// With a long grace period of its own, the database cannot wait until the end.
	for grace, stopsAfter := range map[apijail.Period]time.Duration{"10s": 2 * time.Minute, "2m": 50 * time.Second} {
		runLiveAfter(t, slowWorker, func(l *live) {
			db := spec("db", func(s *apijail.Spec) { s.StopGracePeriod = grace })

			migrate := dependent("migrate", "db", apijail.Started)
			migrate.Spec.Command = []string{"/exit", "0", "after", "1s"}
			migrate.Spec.RestartPolicy = apijail.Never

			worker := dependent("worker", "migrate", apijail.Completed)
			worker.Spec.StopGracePeriod = "2m"

			for _, j := range []*apijail.Jail{db, migrate, worker} {
				_, err := l.manager.Apply(l.Context(), j, false)
				l.do(err)
				l.elapse(settleTime)
			}

			l.do(l.manager.Shutdown(l.Context()))
			l.elapse(stopsAfter - time.Second)
			l.running("db", true)

			l.elapse(3 * time.Second)
			l.running("db", false)
		})
	}
}
