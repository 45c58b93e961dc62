package ingress

import (
	"context"
	"crypto/sha256"
	"fmt"
	"maps"
	"net/netip"
	"slices"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/backends/jail/manager"
)

// KeepServing makes the Controller of a cluster node also serve the Ingresses that the host had before it joined the
// cluster. Call it before the Controller runs.
func (s *Standalone) KeepServing(manager *manager.Manager, c *Controller) {
	c.kept = func() (*desired, error) {
		record, err := s.load()
		if err != nil {
			return nil, err
		}

		return record.desired(manager.BackendOf).withPasswords(manager.Secrets.Lookup), nil
	}
}

// withKept returns the cluster's desired state together with the Ingresses that the host had before it joined the
// cluster. It refuses each Ingress of the cluster that would take a host name from those, because the cluster's
// operators would otherwise receive the requests and the passwords that are meant for root's sites.
func (c *Controller) withKept(cluster *desired) (*desired, error) {
	if c.kept == nil {
		return cluster, nil
	}

	kept, err := c.kept()
	if err != nil || len(kept.Ingresses) == 0 {
		return cluster, err
	}

	own := kept.Ingresses

	// An operator who took a spare name would displace root's site.
	assigned := maps.Clone(cluster.Ingresses)
	for name := range own {
		delete(assigned, spareName(name))
	}

	kept.Ingresses = map[string]clusterapi.IngressAssignment{}
	kept.refused = map[string]error{}

	for _, name := range slices.Sorted(maps.Keys(own)) {
		assignment := own[name]

		for otherName, other := range assigned {
			if other.Ingress != nil && kept.refused[otherName] == nil {
				kept.refused[otherName] = other.Ingress.Spec.CheckHostsOfNode(name, assignment.Ingress.Spec.Hosts())
			}
		}

		if _, isTaken := assigned[name]; isTaken {
			name = spareName(name)
		}

		assignment.Ingress = new(*assignment.Ingress)
		assignment.Ingress.Metadata.Name = name
		kept.Ingresses[name] = assignment
	}

	maps.Copy(kept.Ingresses, assigned)
	kept.Position = cluster.Position
	kept.network = cluster.network
	kept.ofCluster = assigned

	return kept, nil
}

// spareName returns a substitute name for one of the host's own Ingresses. The host uses it when the cluster has
// assigned an Ingress with the same name.
func spareName(name string) string { return fmt.Sprintf("local-%.6x", sha256.Sum256([]byte(name))) }

// withOwnNames returns a copy of a report in which the Ingresses that are stored on this host appear under their real
// names. Such an Ingress is served under a substitute name if the cluster has an Ingress of the same name.
func (r standaloneRecord) withOwnNames(served clusterapi.IngressReport) clusterapi.IngressReport {
	served.States = maps.Clone(served.States)

	for name := range r.Ingresses {
		if state, exists := served.States[spareName(name)]; exists {
			served.States[name] = state
			delete(served.States, spareName(name))
		}
	}

	return served
}

// isLocal reports whether an Ingress is stored on this host, and was not assigned by a cluster. Its backends are then
// jails of this host, and not Services.
func (d *desired) isLocal(name string) bool {
	_, isAssigned := d.ofCluster[name]

	return d.jails != nil && !isAssigned
}

// enterSubnet removes the nginx jail if it has to serve an Ingress of the cluster, but still has an
// IP address from before the host joined. From that address nginx cannot reach other nodes. The
// Controller later creates the jail again, with an address in the node's subnet.
func (c *Controller) enterSubnet(ctx context.Context, want *desired) error {
	address, _ := netip.ParseAddr(c.nginx.server.status().Address) // invalid if the jail does not exist
	isOutside := c.options.Subnet.IsValid() && address.IsValid() && !c.options.Subnet.Contains(address)

	for name := range want.Ingresses {
		if isOutside && !want.isLocal(name) && want.refused[name] == nil {
			return c.nginx.shutDown(ctx)
		}
	}

	return nil
}
