package manager_test

import (
	"context"
	"errors"

	"github.com/tlspu/keel/backends/jail/driver"
)

// counter counts listings.
type counter struct {
	driver.Jails
	lists int
}

func (c *counter) List(ctx context.Context) (map[string]driver.Running, error) {
	c.lists++
	return c.Jails.List(ctx)
}

// noopDestroy reports success without destroying anything.
type noopDestroy struct{ driver.Datasets }

func (noopDestroy) Destroy(context.Context, string) error { return nil }

// racingCreator creates a jail with the same name at the same time.
type racingCreator struct {
	driver.Jails
	root string
}

func (r racingCreator) Create(ctx context.Context, c driver.Config) error {
	mine := c
	mine.Root = r.root
	if err := r.Jails.Create(ctx, mine); err != nil {
		return err
	}
	return r.Jails.Create(ctx, c)
}

// halfway does the work and then returns an error.
type halfway struct{ driver.Network }

func (h halfway) Attach(ctx context.Context, l driver.Link) error {
	if err := h.Network.Attach(ctx, l); err != nil {
		return err
	}
	return errors.New("broken at the end")
}

// forgetful starts commands and then returns an error.
type forgetful struct{ driver.Jails }

func (f forgetful) Start(ctx context.Context, name string, c driver.Command) error {
	if err := f.Jails.Start(ctx, name, c); err != nil {
		return err
	}
	return errors.New("no response")
}

// contextAware fails once the caller's context is cancelled.
type contextAware struct{ driver.Jails }

func (c contextAware) List(ctx context.Context) (map[string]driver.Running, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	return c.Jails.List(ctx)
}

// linked has a jail in which the mount path is a symlink.
type linked struct {
	driver.Mounts
	to *string
}

func (l linked) Place(root, _ string) (string, error) { return root + *l.to, nil }

func (l linked) Mount(ctx context.Context, source, root, _ string, _ bool) error {
	return l.Mounts.Mount(ctx, source, root, *l.to, false)
}
