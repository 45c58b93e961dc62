package scheduler

import (
	"crypto/sha256"
	"crypto/subtle"
	"encoding/hex"
	"maps"
	"net/netip"

	"github.com/tlspu/keel/api/clusterapi"
)

// A digest identifies a set of routes and services, regardless of their order.
type digest [sha256.Size]byte

func (d *digest) add(other digest) { subtle.XORBytes(d[:], d[:], other[:]) }

func digestService(name string, e clusterapi.Endpoints) digest {
	entry, _ := e.VIP.AppendBinary(append([]byte(name), 0))
	for _, replica := range e.Replicas {
		entry, _ = replica.AppendBinary(entry)
	}
	return sha256.Sum256(entry)
}

// A routeTable is the current set of routes. Versions of the network share its map, which is
// copied before it changes.
type routeTable struct {
	gateways map[netip.Prefix]netip.Addr
	digest   digest
	shared   bool
}

// update gives a node a route unless it is dead.
func (t *routeTable) update(n *node) {
	old, gateway := t.gateways[n.Subnet], n.Address.Addr()
	if n.status == clusterapi.Dead {
		gateway = netip.Addr{}
	}
	if gateway == old {
		return
	}
	if t.shared {
		t.gateways, t.shared = maps.Clone(t.gateways), false
	}
	for _, a := range []netip.Addr{old, gateway} { // adding an entry again removes it
		if a.IsValid() {
			t.digest.add(sha256.Sum256(a.AppendTo(append(n.Subnet.AppendTo(nil), 0))))
		}
	}
	if t.gateways[n.Subnet] = gateway; !gateway.IsValid() {
		delete(t.gateways, n.Subnet)
	}
}

// publishNetwork gives the routes and endpoints a new revision if they changed.
func (c *Cluster) publishNetwork() {
	var revision uint64
	if c.network != nil {
		revision = c.network.Position.Revision
	}
	total := c.routes.digest
	for name, s := range c.services {
		if !s.settled {
			if e := c.endpoints(s); !e.Equal(s.published) {
				s.published, s.publishedAt, s.digest = e, revision+1, digestService(name, e)
			}
			s.settled = c.settled(s)
		}
		total.add(s.digest)
	}
	hash := hex.EncodeToString(total[:16])
	if c.network != nil && hash == c.network.Hash {
		for _, s := range c.services { // one may have been recreated between two ticks
			s.publishedAt = min(s.publishedAt, revision)
		}
		return
	}
	c.network = &clusterapi.Network{
		Hash: hash, Position: clusterapi.Position{Term: c.position.Term, Revision: revision + 1}, ClusterCIDR: c.config.ClusterCIDR, ServiceCIDR: c.config.ServiceCIDR,
		Routes: c.routes.gateways, Services: make(map[string]clusterapi.Endpoints, len(c.services)),
	}
	for name, s := range c.services {
		c.network.Services[name] = s.published
	}
	c.feed, c.routes.shared = c.feed.next(version{c.network, c.routes.digest}), true
}

// propagated reports whether all live nodes use the current endpoints of a service.
func (c *Cluster) propagated(s *service) bool {
	return c.oldestNetwork >= s.publishedAt && s.published.Equal(c.endpoints(s))
}
