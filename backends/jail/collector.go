package jail

import (
	"context"

	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/wait"
)

// A collector destroys the roots of deleted jails that the kernel still held at their deletion.
type collector struct{ options *Options }

// run collects regularly until ctx is done.
func (c *collector) run(ctx context.Context) {
	for wait.Sleep(ctx, interval) == nil {
		c.collect(ctx)
	}
}

func (c *collector) collect(ctx context.Context) {
	roots, _ := c.options.Store.retired() // saving a record reports an unusable state directory

	for _, root := range roots {
		if err := ignore(c.destroy(ctx, root), driver.ErrDying); err != nil {
			c.options.Done(drift.Result{Target: "root/" + root, Err: err})
		}
	}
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
