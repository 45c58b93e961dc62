package jail

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"sync"

	"github.com/tlspu/keel/backends/jail/driver"
)

// A listing is the state of a host at one moment. Each part is complete or an error.
type listing struct {
	jails    result[map[string]driver.Running]
	limits   result[map[string]driver.Limits]
	datasets result[map[string]driver.Dataset]
	mounts   result[map[string]string] // source by target, topmost mount only
	network  result[driver.Net]
	// addresses has the jail of each address in network.
	addresses map[netip.Addr]string
}

type result[T any] struct {
	value T
	err   error
}

// hostCache caches the host listing until something changes or a new pass begins. Errors are
// cached too, so that a hanging host is not queried again for every jail. It is safe for
// concurrent use.
type hostCache struct {
	drv driver.Driver

	mu   sync.Mutex
	last *listing
}

// list returns the current listing. It returns an error only if ctx is done.
func (c *hostCache) list(ctx context.Context) (*listing, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.last != nil {
		return c.last, nil
	}
	l := &listing{
		jails:    query(ctx, c.drv.Jails.List),
		limits:   query(ctx, c.drv.Jails.Limits),
		datasets: query(ctx, c.drv.Datasets.List),
		network:  query(ctx, c.drv.Network.List),
		mounts:   query(ctx, func(ctx context.Context) (map[string]string, error) { return listMounts(ctx, c.drv) }),
	}
	l.addresses = make(map[netip.Addr]string, len(l.network.value.Links))
	for _, link := range l.network.value.Links {
		l.addresses[link.Address.Addr()] = link.Jail
	}
	if err := ctx.Err(); err != nil {
		return nil, listTimeout(err, l.jails.err, l.limits.err, l.datasets.err, l.network.err, l.mounts.err)
	}
	c.last = l
	return l, nil
}

// listTimeout returns the error for a listing that ctx interrupted. It names the first query
// that timed out, because the later ones never ran.
func listTimeout(err error, requested ...error) error {
	parts := []string{"jails", "limits", "datasets", "network", "mounts"}
	at := slices.IndexFunc(requested, func(e error) bool { return errors.Is(e, context.DeadlineExceeded) })
	if at < 0 || !errors.Is(err, context.DeadlineExceeded) {
		return err
	}
	return fmt.Errorf("the host did not list its %s in time: run the same command there, and see dmesg: %w", parts[at], requested[at])
}

// forget drops the cached listing.
func (c *hostCache) forget() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.last = nil
}

func query[T any](ctx context.Context, list func(context.Context) (T, error)) result[T] {
	value, err := list(ctx)
	return result[T]{value, err}
}

// listMounts returns the source of the topmost mount at each target.
func listMounts(ctx context.Context, d driver.Driver) (map[string]string, error) {
	list, err := d.Mounts.List(ctx)
	sources := make(map[string]string, len(list))
	for _, m := range list {
		sources[m.Target] = m.Source
	}
	return sources, err
}
