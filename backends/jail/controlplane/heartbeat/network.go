package heartbeat

import (
	"crypto/sha256"
	"crypto/subtle"
	"encoding/hex"
	"fmt"
	"maps"
	"net/netip"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/backends/jail/controlplane/state"
)

// A digest identifies a set of routes and services, regardless of their order.
type digest [sha256.Size]byte

// toggle XORs the hash of one route or service into d, the hash of a whole set. That adds the item
// to the set, or removes it if it was added before.
func (d *digest) toggle(entry digest) { subtle.XORBytes(d[:], d[:], entry[:]) }

func digestService(name string, endpoints clusterapi.Endpoints) digest {
	entry := append([]byte(name), 0)
	entry, _ = endpoints.VIP.AppendBinary(entry) // encoding an address never fails
	for _, replica := range endpoints.Replicas {
		entry, _ = replica.AppendBinary(entry)
	}

	for _, replica := range endpoints.Standby {
		entry, _ = replica.AppendBinary(append(entry, "standby"...))
	}

	if endpoints.Kernel {
		entry = append(entry, "kernel"...)
	}

	for _, address := range endpoints.Addresses {
		entry = address.AppendTo(append(entry, ','))
	}

	if len(endpoints.OtherPorts)+len(endpoints.Aliases) > 0 {
		entry = fmt.Append(entry, endpoints.OtherPorts, endpoints.Aliases)
	}

	if !endpoints.Access.IsZero() {
		entry = append(entry, clusterapi.GroupKey(endpoints.Access)...)
	}

	return sha256.Sum256(entry)
}

func digestRoute(subnet netip.Prefix, route clusterapi.NodeRoute) digest {
	entry := append(subnet.AppendTo(nil), 0)

	return sha256.Sum256(append(route.Address.AppendTo(entry), route.Key...))
}

// A routeTable holds the current route to each node's subnet. Its map is copied on write, because
// heartbeat responses may still refer to it.
type routeTable struct {
	encrypted bool
	gateways  map[netip.Prefix]clusterapi.NodeRoute
	digest    digest
	shared    bool
}

// routeTo returns the route to a node's subnet, or the zero value if the node is revoked or declared lost. An
// unreachable node keeps its route, because its jails may still work.
func (t *routeTable) routeTo(node *state.Node) clusterapi.NodeRoute {
	switch {
	case node.Fenced():
		return clusterapi.NodeRoute{}
	case t.encrypted:
		return clusterapi.NodeRoute{Address: node.Address.Addr(), Key: node.TunnelKey}
	default:
		return clusterapi.NodeRoute{Address: node.Address.Addr()}
	}
}

func (t *routeTable) update(node *state.Node) {
	gateway := t.routeTo(node)

	old := t.gateways[node.Subnet]
	if gateway == old {
		return
	}

	if t.shared {
		t.gateways = maps.Clone(t.gateways)
		t.shared = false
	}

	if old.IsValid() {
		t.digest.toggle(digestRoute(node.Subnet, old))
		delete(t.gateways, node.Subnet)
	}

	if gateway.IsValid() {
		t.digest.toggle(digestRoute(node.Subnet, gateway))
		t.gateways[node.Subnet] = gateway
	}
}

// A publisher collects the cluster's routes and service endpoints for sending to the nodes, and gives each changed set
// a new version number.
type publisher struct {
	routes  routeTable
	current *clusterapi.Network // nil before the first version
	feed    *networkFeed

	// The digest of the routes in the current version, and the first version that had those routes.
	publishedRoutes digest
	routesRevision  uint64
}

// hasRoutesAt reports whether the routes that were sent to the nodes under the given version number are still current.
func (p *publisher) hasRoutesAt(revision uint64) bool {
	return p.current != nil && p.publishedRoutes == p.routes.digest && revision >= p.routesRevision
}

func newPublisher(encrypted bool) publisher {
	return publisher{routes: routeTable{encrypted: encrypted, gateways: map[netip.Prefix]clusterapi.NodeRoute{}}}
}

// Network returns the latest version of the routes and endpoints, or nil. It must not be modified.
func (m *Monitor) Network() *clusterapi.Network { return m.network.current }

// UpdateNetwork rebuilds the network configuration that is sent to the nodes, if any routes,
// service endpoints or firewall data have changed.
func (m *Monitor) UpdateNetwork() { m.network.update(m.state) }

func (p *publisher) update(cluster *state.State) {
	var revision uint64
	if p.current != nil {
		revision = p.current.Position.Revision
	}

	total := p.routes.digest
	for _, service := range cluster.Services {
		if !service.Settled {
			refreshEndpoints(cluster, service, revision+1)
		}

		total.toggle(service.Published.Digest)
	}

	jails := cluster.NamedJails()
	for name, endpoints := range jails {
		total.toggle(digestService(name, endpoints))
	}

	groups, groupsDigest := cluster.Groups.Publish()
	total.toggle(groupsDigest)

	hash := hex.EncodeToString(total[:16])
	if p.current != nil && hash == p.current.Hash {
		// Nothing has changed, so there is no new version. But a service that was deleted and recreated between two
		// passes now refers to the next version, so point it at the current one.
		for _, service := range cluster.Services {
			service.Published.Revision = min(service.Published.Revision, revision)
		}

		return
	}

	p.current = &clusterapi.Network{
		Hash:        hash,
		Position:    clusterapi.Position{Term: cluster.Position().Term, Revision: revision + 1},
		ClusterCIDR: cluster.ClusterCIDR,
		ServiceCIDR: cluster.ServiceCIDR,
		Routes:      p.routes.gateways,
		Encrypted:   cluster.Encrypted,
		Groups:      groups,
		Services:    make(map[string]clusterapi.Endpoints, len(cluster.Services)),
	}
	for name, service := range cluster.Services {
		p.current.Services[name] = service.Published.Endpoints
	}

	maps.Copy(p.current.Services, jails)

	if revision == 0 || p.publishedRoutes != p.routes.digest {
		p.publishedRoutes = p.routes.digest
		p.routesRevision = revision + 1
	}

	p.routes.shared = true
	p.feed = p.feed.next(version{network: p.current, routes: p.routes.digest})
}

func refreshEndpoints(cluster *state.State, service *state.Service, nextRevision uint64) {
	endpoints := cluster.Endpoints(service)
	if endpoints.Equal(service.Published.Endpoints) {
		return
	}

	service.Published = state.Published{
		Endpoints: endpoints,
		Revision:  nextRevision,
		Digest:    digestService(service.Name(), endpoints),
	}
}
