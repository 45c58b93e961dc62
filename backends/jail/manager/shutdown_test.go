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
	slowWorker := func(b *fixture) {
		b.wrap = func(d *driver.Driver) { d.Jails = deaf{d.Jails, "keel-worker"} }
	}

	// With a long grace period of its own, the database cannot wait until the end.
	for grace, stopsAfter := range map[apijail.Period]time.Duration{"10s": 2 * time.Minute, "2m": 50 * time.Second} {
		runLiveAfter(t, slowWorker, func(b *live) {
			db := spec("db", func(s *apijail.Spec) { s.StopGracePeriod = grace })

			migrate := dependent("migrate", "db", apijail.Started)
			migrate.Spec.Command = []string{"/exit", "0", "after", "1s"}
			migrate.Spec.RestartPolicy = apijail.Never

			worker := dependent("worker", "migrate", apijail.Completed)
			worker.Spec.StopGracePeriod = "2m"

			for _, j := range []*apijail.Jail{db, migrate, worker} {
				_, err := b.manager.Apply(b.Context(), j, false)
				b.do(err)
				b.elapse(settleTime)
			}

			b.do(b.manager.Shutdown(b.Context()))
			b.elapse(stopsAfter - time.Second)
			b.running("db", true)

			b.elapse(3 * time.Second)
			b.running("db", false)
		})
	}
}
