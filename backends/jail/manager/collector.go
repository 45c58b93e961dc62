package manager

import (
	"context"
	"time"

	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/wait"
)

// A collector destroys the root file systems that deleted jails have left behind. Such a root is called retired: it
// could not be destroyed together with its jail, because something was still using it (driver.ErrHeld).
type collector struct{ options *Options }

// run regularly tries to destroy the root file systems that deleted jails have left behind, until ctx is done.
func (c *collector) run(ctx context.Context) {
	// A backup job may hold many roots for weeks, so the pause grows with the number of roots.
	for roots := 0; wait.Sleep(ctx, interval*time.Duration(max(1, roots))) == nil; {
		roots = c.collect(ctx)
	}
}

func (c *collector) collect(ctx context.Context) (tried int) {
	roots, _ := c.options.Store.retired() // an unusable state directory is reported when a record is saved

	for _, root := range roots {
		if err := ignore(c.destroy(ctx, root), driver.ErrHeld); err != nil {
			c.options.Done(drift.Result{Target: "root/" + root, Err: err})
		}
	}

	return len(roots)
}

func (c *collector) destroy(ctx context.Context, root string) error {
	if err := c.options.Store.checkRetired(root); err != nil {
		return err
	}

	err := c.options.Driver.Datasets.Destroy(ctx, rootDataset(c.options.Pool, root))
	if ignore(err, driver.ErrNotFound) != nil {
		return err
	}

	return c.options.Store.forgetRetired(root)
}
