package manager

import (
	"context"
	"slices"
	"time"

	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/core/wait"
)

// overdueAfter is the age of an observation at which a regular pass should have renewed it.
const overdueAfter = interval * 3 / 2

// A presenceCheck keeps running jails ready while their workers cannot observe them. A worker needs
// the whole listing, so it waits for a busy pool, or for another jail's change of the network.
// Neither says anything about its command, and a jail that is not ready gets no traffic.
type presenceCheck struct {
	options  *Options
	registry *registry
}

// run checks regularly until ctx is done.
func (c *presenceCheck) run(ctx context.Context) {
	for wait.Sleep(ctx, interval) == nil {
		c.check(ctx)
	}
}

// check lists only the jails of the host, and only if an observation is overdue.
func (c *presenceCheck) check(ctx context.Context) {
	began := c.options.Now()

	overdue := slices.DeleteFunc(c.registry.all(), func(e *entry) bool {
		return e.watch == nil || began.Sub(e.lastSeen()) < overdueAfter
	})

	if len(overdue) == 0 {
		return
	}

	jails, err := c.options.Driver.Jails.List(ctx)
	if err != nil {
		return // the workers report it
	}

	for _, s := range overdue {
		current := jails[driver.JailName(s.status.Name)]
		if current.Alive && current.Unknown == "" && current.Started.Equal(s.watch.started) {
			s.watch.seen.Store(&began)
		}
	}
}

// lastSeen returns when the command was last observed, by its worker or by the presenceCheck.
func (e *entry) lastSeen() time.Time {
	if e.watch != nil {
		if seen := e.watch.seen.Load(); seen != nil && seen.After(e.observed) {
			return *seen
		}
	}

	return e.observed
}
