package ingress

import (
	"context"
	"maps"
	"net/netip"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/backends/jail"
)

// KeepServing makes the Controller of a node also serve the Ingresses that its host had before it joined the
// cluster. Call it before the Controller runs.
func (s *Standalone) KeepServing(manager *jail.Manager, c *Controller) {
	c.kept = func() (*desired, error) {
		record, err := s.load()
		if err != nil {
			return nil, err
		}

		return record.desired(manager.StatusOf), nil
	}
}

// withKept adds the host's own Ingresses to those of the cluster. One gives way to an Ingress of the cluster
// that has its name, or one of its hosts.
func (c *Controller) withKept(cluster *desired) (*desired, error) {
	if c.kept == nil {
		return cluster, nil
	}

	kept, err := c.kept()
	if err != nil || len(kept.Ingresses) == 0 {
		return cluster, err
	}

	for name, assigned := range cluster.Ingresses {
		maps.DeleteFunc(kept.Ingresses, func(its string, own clusterapi.IngressAssignment) bool {
			sharesHost := assigned.Ingress != nil && assigned.Ingress.CheckHostsAgainst(own.Ingress) != nil
			return its == name || sharesHost
		})
	}

	maps.Copy(kept.Ingresses, cluster.Ingresses)
	kept.Position = cluster.Position
	kept.services = cluster.services
	kept.ofCluster = cluster.Ingresses

	return kept, nil
}

// isLocal reports whether the backends of an Ingress are jails of this host, and not services.
func (d *desired) isLocal(name string) bool {
	_, isAssigned := d.ofCluster[name]

	return d.jails != nil && !isAssigned
}

// enterSubnet replaces an nginx from before the host joined, once it has an Ingress of the cluster. With its old
// address it would reach no other node.
func (c *Controller) enterSubnet(ctx context.Context, want *desired) error {
	address, _ := netip.ParseAddr(c.nginx.server.status().Address) // there may be no jail
	isOutside := c.options.Subnet.IsValid() && address.IsValid() && !c.options.Subnet.Contains(address)

	for name := range want.Ingresses {
		if isOutside && !want.isLocal(name) {
			return c.nginx.shutDown(ctx)
		}
	}

	return nil
}
