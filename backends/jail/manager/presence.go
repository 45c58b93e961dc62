package manager

import (
	"context"
	"slices"
	"time"

	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/core/wait"
)

// overdueAfter is how old the last check of a jail may get before the next periodic check counts as
// late.
const overdueAfter = interval * 3 / 2

// A presenceCheck keeps running jails ready while their workers cannot observe them.
//
// A worker needs a complete listing of the host, which a busy storage pool or another jail's network change can delay.
// Such a delay says nothing about the jail's command, but without a recent observation the jail would stop being ready,
// and would get no traffic. The presenceCheck therefore confirms separately that the command is still running.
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

// check finds the jails whose periodic check is late, and confirms that their commands are still
// running, so that they remain ready. It asks the driver only for the list of jails, because
// storage and network queries may be what is slow.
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
		return // the workers report this error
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
