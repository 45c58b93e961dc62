package manager

import (
	"context"
	"fmt"
	"slices"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/driver/isolation"
)

// Isolate changes the host's firewall policy. The callback must not modify Policy.Jails, which the Manager maintains.
func (m *Manager) Isolate(ctx context.Context, change func(*isolation.Policy)) error {
	return m.options.Driver.Isolate(ctx, change)
}

// ConfigureCluster sets up the routes and virtual IPs of a cluster on this host. It fails if a network of the host
// overlaps the cluster's networks.
func (m *Manager) ConfigureCluster(ctx context.Context, c driver.Cluster) error {
	return m.tasks.Call(ctx, func(ctx context.Context) error {
		defer m.host.forget()

		return configureCluster(ctx, m.options.Driver, c)
	})
}

func configureCluster(ctx context.Context, d driver.Driver, c driver.Cluster) error {
	current, err := d.Network.List(ctx)
	if err != nil {
		return err
	}

	for name, addresses := range current.Host {
		if slices.ContainsFunc(addresses, c.Jails.Overlaps) || slices.ContainsFunc(addresses, c.Services.Overlaps) {
			return fmt.Errorf("the network of interface %s overlaps cluster-cidr %s or service-cidr %s",
				name, c.Jails, c.Services)
		}
	}

	if err := d.Network.EnsureBridge(ctx, apijail.DefaultBridge); err != nil {
		return err
	}

	return d.ConfigureCluster(ctx, c, current.Bridges[apijail.DefaultBridge])
}
