package scheduler

import (
	"cmp"
	"net/http"
	"net/netip"
	"reflect"
	"time"

	"github.com/tlspu/keel/api/clusterapi"
	apijail "github.com/tlspu/keel/api/jail"
)

// A node is a registered host. Only exported fields are stored.
type node struct {
	Name               string
	Address            netip.AddrPort
	Subnet             netip.Prefix
	Cordoned, Draining bool
	Accepted           clusterapi.Position // an unknown position that an operator let it leave

	status            string
	lastSeen          time.Duration
	last              clusterapi.Heartbeat
	report            clusterapi.Report
	jails             map[string]*placement
	placed, unmanaged clusterapi.Resources
	changed           uint64 // the revision at which its assignments last changed
}

const subnetBits, maxJailsPerNode = 24, 253

func (n *node) reset() { n.status, n.jails = clusterapi.Unknown, map[string]*placement{} }

func (c *Cluster) newNode(r clusterapi.JoinRequest) (*node, error) {
	if err := c.checkAddress(r.Address); err != nil {
		return nil, err
	}
	used := map[netip.Addr]bool{}
	for _, n := range c.nodes {
		used[n.Subnet.Addr()] = true
	}
	addr, ok := probe(c.config.ClusterCIDR, subnetBits, r.Name, func(a netip.Addr) bool {
		subnet := netip.PrefixFrom(a, subnetBits)
		return !used[a] && !subnet.Overlaps(c.config.ServiceCIDR) && (!r.Subnet.IsValid() || subnet == r.Subnet)
	})
	if !ok {
		return nil, Errorf(http.StatusInsufficientStorage, "cluster-cidr %s has no free subnet for node %s: remove an unused node", c.config.ClusterCIDR, r.Name)
	}
	n := &node{Name: r.Name, Address: r.Address, Subnet: netip.PrefixFrom(addr, subnetBits), lastSeen: c.now}
	n.reset()
	return n, nil
}

func (c *Cluster) checkAddress(address netip.AddrPort) error {
	if a := address.Addr(); !a.Is4() || a.IsUnspecified() || c.config.ClusterCIDR.Contains(a) || c.config.ServiceCIDR.Contains(a) {
		return Errorf(http.StatusBadRequest, "node address %s must be an IPv4 address outside cluster-cidr and service-cidr: set --advertise-addr", address)
	}
	return nil
}

// Heartbeat records a node's state and returns what it lacks. It queues a write only if the
// node's address has changed.
func (c *Cluster) Heartbeat(name string, h clusterapi.Heartbeat) (clusterapi.Update, error) {
	n, u := c.nodes[name], clusterapi.Update{Interval: c.config.HeartbeatInterval}
	if n == nil {
		return u, notFound("node", name)
	}
	if h.Address != n.Address {
		if n.status != clusterapi.Dead {
			return u, conflict("node %s is already active at %s: each host needs its own --node-id and state directory", name, n.Address)
		}
		if err := c.checkAddress(h.Address); err != nil {
			return u, err
		}
		n.Address = h.Address
		c.write("node/"+name, n)
	}
	if u.NeedReport = h.Report == nil && (h.ReportHash != n.last.ReportHash || h.ReportHash == ""); u.NeedReport {
		return u, nil
	}
	if h.Report != nil {
		n.report, n.unmanaged, c.dirty = *h.Report, clusterapi.Resources{}, true
		for _, j := range n.report.Jails {
			if j.Generation == 0 {
				n.unmanaged = add(n.unmanaged, quantities(j.Status.Limits.CPU, j.Status.Limits.Memory), 1)
			}
		}
	}
	status := clusterapi.Alive
	if !c.knows(h.Assignments) && h.Assignments != n.Accepted {
		status = clusterapi.Held
	}
	c.dirty = c.dirty || status != n.status
	if n.status, n.last, n.lastSeen = status, h, c.now; status == clusterapi.Held {
		return u, Errorf(http.StatusServiceUnavailable, "%s", heldMessage(name))
	}
	if !c.reached(h.Assignments, n.changed) {
		u.Assignments = &clusterapi.Assignments{Position: c.position, Jails: map[string]clusterapi.Assignment{}}
		for name, p := range n.jails {
			if !p.Deleting {
				u.Assignments.Jails[name] = c.assignment(p)
			}
		}
	}
	if c.network != nil && h.Network != c.network.Position && !c.waiting() {
		u.Network = c.network
	}
	return u, nil
}

func heldMessage(name string) string {
	return "the store is older than this node: apply your documents again, then run keel cluster accept " + name
}

// reached reports whether a position includes a revision of this term.
func (c *Cluster) reached(p clusterapi.Position, revision uint64) bool {
	return p.Term == c.position.Term && p.Revision >= revision
}

func (c *Cluster) assignment(p *placement) clusterapi.Assignment {
	j := p.Jail
	j.Spec.Image = p.Image.Ref
	j.Spec.DNSConfig = cmp.Or(j.Spec.DNSConfig, &apijail.DNSConfig{
		Nameservers: []string{clusterapi.DNSAddress(c.config.ServiceCIDR).String()}, Searches: []string{clusterapi.Domain},
	})
	return clusterapi.Assignment{Generation: p.Generation, Recreate: p.Recreate, Jail: j}
}

func (c *Cluster) editNode(name string, edit func(*node)) (changed bool, err error) {
	n := c.nodes[name]
	if n == nil {
		return false, notFound("node", name)
	}
	before := *n
	if edit(n); same(before, n) {
		return false, nil
	}
	c.write("node/"+name, n)
	return true, nil
}

// Cordon keeps new jails off a node.
func (c *Cluster) Cordon(name string) (changed bool, err error) {
	return c.editNode(name, func(n *node) { n.Cordoned = true })
}

// Uncordon undoes Cordon and stops a drain.
func (c *Cluster) Uncordon(name string) (changed bool, err error) {
	return c.editNode(name, func(n *node) { n.Cordoned, n.Draining = false, false })
}

// Drain cordons a node and starts moving its movable jails.
func (c *Cluster) Drain(name string) (changed bool, err error) {
	return c.editNode(name, func(n *node) { n.Cordoned, n.Draining = true, true })
}

// Accept lets a held node converge to this store.
func (c *Cluster) Accept(name string) (changed bool, err error) {
	if n := c.nodes[name]; n != nil && n.status != clusterapi.Held && n.status != clusterapi.Alive {
		return false, conflict("node %s is %s: wait for its heartbeat", name, n.status)
	}
	return c.editNode(name, func(n *node) {
		if n.status == clusterapi.Held {
			n.Accepted = n.last.Assignments
		}
	})
}

// RemoveNode revokes a dead node, and forgets its jails and volumes.
func (c *Cluster) RemoveNode(name string) (changed bool, err error) {
	n := c.nodes[name]
	if n == nil {
		return false, notFound("node", name)
	}
	if n.status != clusterapi.Dead {
		return false, conflict("node %s is %s: drain it, stop its agent and wait until it is Dead", name, n.status)
	}
	if _, err := c.Revoke(name); err != nil {
		return false, err
	}
	for _, jail := range sorted(n.jails) {
		c.forget(n.jails[jail])
	}
	for _, volume := range sorted(c.volumes) {
		c.ForgetVolume(volume, name)
	}
	delete(c.nodes, name)
	c.write("node/"+name, nil)
	return true, nil
}

// publishNetwork rebuilds the routes and endpoints, and gives them a new revision if they changed.
func (c *Cluster) publishNetwork() {
	next := &clusterapi.Network{
		Position: clusterapi.Position{Term: c.position.Term, Revision: c.networkRevision()}, ClusterCIDR: c.config.ClusterCIDR, ServiceCIDR: c.config.ServiceCIDR,
		Routes: map[netip.Prefix]netip.Addr{}, Services: map[string]clusterapi.Endpoints{},
	}
	for _, n := range c.nodes {
		if n.status != clusterapi.Dead {
			next.Routes[n.Subnet] = n.Address.Addr()
		}
	}
	for name, s := range c.services {
		next.Services[name] = c.endpoints(s)
		if !reflect.DeepEqual(s.published, next.Services[name]) {
			s.published, s.publishedAt = next.Services[name], next.Position.Revision+1
		}
	}
	if !reflect.DeepEqual(next, c.network) {
		next.Position.Revision++
		c.network = next
	}
	for _, s := range c.services { // a service that was recreated between two ticks may be unchanged
		s.publishedAt = min(s.publishedAt, next.Position.Revision)
	}
}

func (c *Cluster) networkRevision() uint64 {
	if c.network == nil {
		return 0
	}
	return c.network.Position.Revision
}

// propagated reports whether all live nodes use the current endpoints of a service.
func (c *Cluster) propagated(s *service) bool {
	for _, n := range c.nodes {
		if n.status == clusterapi.Alive && !c.reached(n.last.Network, s.publishedAt) {
			return false
		}
	}
	return reflect.DeepEqual(s.published, c.endpoints(s))
}
