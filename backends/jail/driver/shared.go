package driver

import (
	"context"
	"net/netip"
	"sync"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/internal/task"
)

// Share wraps a driver so that several goroutines can use it. It serializes the calls that affect more than one jail,
// as [Driver] requires.
func Share(d Driver) Driver {
	network := sharedNetwork{network: d.Network, lock: task.NewLock()}
	configureCluster := d.ConfigureCluster

	d.Network = network
	d.Mounts = sharedMounts{Mounts: d.Mounts, lock: task.NewLock()}
	d.Datasets = &sharedDatasets{Datasets: d.Datasets, busy: map[string]chan struct{}{}}

	d.ConfigureCluster = func(ctx context.Context, c Cluster, addresses []netip.Prefix) error {
		return network.lock.With(ctx, func() error { return configureCluster(ctx, c, addresses) })
	}

	if narrow := d.Narrow; narrow != nil {
		d.Narrow = func(scope Scope) Listings {
			listings := narrow(scope)
			list := listings.Network

			listings.Network = func(ctx context.Context) (Net, error) {
				return network.list(ctx, list)
			}

			return listings
		}
	}

	return d
}

// sharedNetwork allows only one Network call at a time, because all jails share the bridges, their gateways and the
// firewall. Without the lock, Prune could remove the gateway of a link that is being attached, and List could report
// the firewall as modified while it is being replaced.
type sharedNetwork struct {
	network Network
	lock    task.Lock
}

func (n sharedNetwork) List(ctx context.Context) (Net, error) {
	return n.list(ctx, n.network.List)
}

func (n sharedNetwork) list(ctx context.Context, list func(context.Context) (Net, error)) (Net, error) {
	if err := n.lock.Acquire(ctx); err != nil {
		return Net{}, err
	}

	defer n.lock.Release()

	return list(ctx)
}

func (n sharedNetwork) EnsureBridge(ctx context.Context, name string) error {
	return n.lock.With(ctx, func() error { return n.network.EnsureBridge(ctx, name) })
}

func (n sharedNetwork) Attach(ctx context.Context, link Link) error {
	return n.lock.With(ctx, func() error { return n.network.Attach(ctx, link) })
}

func (n sharedNetwork) Detach(ctx context.Context, link string) error {
	return n.lock.With(ctx, func() error { return n.network.Detach(ctx, link) })
}

func (n sharedNetwork) Publish(ctx context.Context, link Link, ports []apijail.Port) error {
	return n.lock.With(ctx, func() error { return n.network.Publish(ctx, link, ports) })
}

func (n sharedNetwork) Prune(ctx context.Context) error {
	return n.lock.With(ctx, func() error { return n.network.Prune(ctx) })
}

// sharedMounts allows only one Mount at a time. Mount first checks that no other jail has mounted the volume that
// contains the mount point, and a concurrent Mount could invalidate that check.
type sharedMounts struct {
	Mounts

	lock task.Lock
}

func (m sharedMounts) Mount(ctx context.Context, source, root, path string, readOnly bool) error {
	return m.lock.With(ctx, func() error { return m.Mounts.Mount(ctx, source, root, path, readOnly) })
}

// sharedDatasets allows one Create of each dataset at a time, because jails can share a volume.
type sharedDatasets struct {
	Datasets

	mu   sync.Mutex
	busy map[string]chan struct{} // by dataset; the channel is closed when Create returns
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

// claim reserves a dataset for the caller and returns nil. If another Create has reserved the dataset, claim returns a
// channel that is closed when that call ends.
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
