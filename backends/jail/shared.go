package jail

import (
	"context"
	"net/netip"
	"sync"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/driver"
)

// A lock is a mutex whose waiters can give up.
type lock chan struct{}

func newLock() lock { return make(lock, 1) }

func (l lock) tryAcquire() bool {
	select {
	case l <- struct{}{}:
		return true
	default:
		return false
	}
}

// acquire returns ctx.Err() if ctx is done while another holds the lock.
func (l lock) acquire(ctx context.Context) error {
	if l.tryAcquire() {
		return nil
	}

	select {
	case l <- struct{}{}:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (l lock) release() { <-l }

// with calls f with the lock held.
func (l lock) with(ctx context.Context, f func() error) error {
	if err := l.acquire(ctx); err != nil {
		return err
	}

	defer l.release()

	return f()
}

// shareDriver makes the calls that concern more than one jail take turns, as driver.Driver requires.
func shareDriver(d driver.Driver) driver.Driver {
	network := sharedNetwork{network: d.Network, lock: newLock()}
	configureCluster := d.ConfigureCluster

	d.Network = network
	d.Mounts = sharedMounts{Mounts: d.Mounts, lock: newLock()}
	d.Datasets = &sharedDatasets{Datasets: d.Datasets, busy: map[string]chan struct{}{}}

	d.ConfigureCluster = func(ctx context.Context, c driver.Cluster, addresses []netip.Prefix) error {
		return network.lock.with(ctx, func() error { return configureCluster(ctx, c, addresses) })
	}

	if narrow := d.Narrow; narrow != nil {
		d.Narrow = func(scope driver.Scope) driver.Listings {
			listings := narrow(scope)
			list := listings.Network

			listings.Network = func(ctx context.Context) (driver.Net, error) {
				return network.list(ctx, list)
			}

			return listings
		}
	}

	return d
}

// sharedNetwork allows one call at a time. Bridges, their gateways and the firewall belong to all
// jails: Prune would remove the gateway of a link that is being attached, and List would report a
// firewall that is being replaced as modified.
type sharedNetwork struct {
	network driver.Network
	lock    lock
}

func (n sharedNetwork) List(ctx context.Context) (driver.Net, error) {
	return n.list(ctx, n.network.List)
}

func (n sharedNetwork) list(ctx context.Context, list func(context.Context) (driver.Net, error)) (driver.Net, error) {
	if err := n.lock.acquire(ctx); err != nil {
		return driver.Net{}, err
	}

	defer n.lock.release()

	return list(ctx)
}

func (n sharedNetwork) EnsureBridge(ctx context.Context, name string) error {
	return n.lock.with(ctx, func() error { return n.network.EnsureBridge(ctx, name) })
}

func (n sharedNetwork) Attach(ctx context.Context, link driver.Link) error {
	return n.lock.with(ctx, func() error { return n.network.Attach(ctx, link) })
}

func (n sharedNetwork) Detach(ctx context.Context, link string) error {
	return n.lock.with(ctx, func() error { return n.network.Detach(ctx, link) })
}

func (n sharedNetwork) Publish(ctx context.Context, link driver.Link, ports []apijail.Port) error {
	return n.lock.with(ctx, func() error { return n.network.Publish(ctx, link, ports) })
}

func (n sharedNetwork) Prune(ctx context.Context) error {
	return n.lock.with(ctx, func() error { return n.network.Prune(ctx) })
}

// sharedMounts allows one Mount at a time, because it first checks that no other jail has mounted
// the volume that contains the mount point.
type sharedMounts struct {
	driver.Mounts

	lock lock
}

func (m sharedMounts) Mount(ctx context.Context, source, root, path string, readOnly bool) error {
	return m.lock.with(ctx, func() error { return m.Mounts.Mount(ctx, source, root, path, readOnly) })
}

// sharedDatasets allows one Create of each dataset at a time, because jails can share a volume.
type sharedDatasets struct {
	driver.Datasets

	mu   sync.Mutex
	busy map[string]chan struct{} // by dataset; closed at the end of the call
}

func (d *sharedDatasets) Create(ctx context.Context, name string, quota int64, fill func(string) error) error {
	for other := d.claim(name); other != nil; other = d.claim(name) {
		select {
		case <-other:
		case <-ctx.Done():
			return ctx.Err()
		}
	}

	defer d.release(name)

	return d.Datasets.Create(ctx, name, quota, fill)
}

// claim returns nil if the caller may create the dataset, and otherwise what to wait for.
func (d *sharedDatasets) claim(name string) <-chan struct{} {
	d.mu.Lock()
	defer d.mu.Unlock()

	if other, ok := d.busy[name]; ok {
		return other
	}

	d.busy[name] = make(chan struct{})

	return nil
}

func (d *sharedDatasets) release(name string) {
	d.mu.Lock()
	defer d.mu.Unlock()

	close(d.busy[name])
	delete(d.busy, name)
}
