package scheduler

import (
	"cmp"
	"net/http"
	"net/netip"
	"slices"
	"time"

	"github.com/tlspu/keel/api/clusterapi"
	apijail "github.com/tlspu/keel/api/jail"
)

// A node is a registered host. Only exported fields are stored.
type node struct {
	Name               string
	Address            netip.AddrPort
	Subnet             netip.Prefix
	Cordoned, Draining bool                `json:",omitzero"`
	Accepted           clusterapi.Position `json:",omitzero"` // an unknown position that an operator let it leave

	status            string
	lastSeen          time.Duration
	last              clusterapi.Heartbeat
	report            clusterapi.Report
	jails             map[string]*placement
	ingresses         map[string]*ingress
	placed, unmanaged clusterapi.Resources
	changed           uint64  // the revision at which its assignments last changed
	staged            uint64  // the revision of its published assignments
	headroom          float64 // see ranking
	mailbox           *mailbox
}

const subnetBits, maxJailsPerNode = clusterapi.SubnetBits, 253

func (c *Cluster) addNode(n *node) {
	n.status, n.lastSeen, n.jails = clusterapi.Unknown, c.now, map[string]*placement{}
	n.ingresses = map[string]*ingress{}
	n.mailbox = &mailbox{address: n.Address, accepted: n.Accepted}
	c.subnets[n.Subnet], c.joined = true, append(c.joined, n)
	c.routes.update(n)
	c.ranking.update(n)
	c.membersMu.Lock()
	defer c.membersMu.Unlock()
	c.nodes[n.Name] = n
}

func (c *Cluster) newNode(r clusterapi.JoinRequest) (*node, error) {
	if err := c.checkAddress(r.Address); err != nil {
		return nil, err
	}
	addr, ok := probe(c.config.ClusterCIDR, subnetBits, r.Name, func(a netip.Addr) bool {
		subnet := netip.PrefixFrom(a, subnetBits)
		return !c.subnets[subnet] && !subnet.Overlaps(c.config.ServiceCIDR) && (!r.Subnet.IsValid() || subnet == r.Subnet)
	})
	if !ok {
		return nil, Errorf(http.StatusInsufficientStorage, "cluster-cidr %s has no free subnet for node %s: remove an unused node", c.config.ClusterCIDR, r.Name)
	}
	n := &node{Name: r.Name, Address: r.Address, Subnet: netip.PrefixFrom(addr, subnetBits)}
	c.addNode(n)
	return n, nil
}

func (c *Cluster) checkAddress(address netip.AddrPort) error {
	if a := address.Addr(); !a.Is4() || a.IsUnspecified() || c.config.ClusterCIDR.Contains(a) || c.config.ServiceCIDR.Contains(a) {
		return Errorf(http.StatusBadRequest, "node address %s must be an IPv4 address outside cluster-cidr and service-cidr: set --advertise-addr", address)
	}
	return nil
}

func (c *Cluster) setReport(n *node, r *clusterapi.Report) {
	for _, v := range n.report.Volumes {
		others := slices.DeleteFunc(c.reportedVolumes[v.Name], func(name string) bool { return name == n.Name })
		if c.reportedVolumes[v.Name] = others; len(others) == 0 {
			delete(c.reportedVolumes, v.Name)
		}
	}
	for _, v := range r.Volumes {
		c.reportedVolumes[v.Name] = append(c.reportedVolumes[v.Name], n.Name)
	}
	for name, p := range n.jails {
		if s := c.services[p.Service]; s != nil && s.settled {
			s.settled = !affectsService(n.report.Jails[name], r.Jails[name])
		}
	}
	n.report, n.unmanaged = *r, clusterapi.Resources{}
	for _, j := range r.Jails {
		if j.Generation == 0 {
			n.unmanaged = add(n.unmanaged, quantities(j.Status.Limits.CPU, j.Status.Limits.Memory), 1)
		}
	}
	c.ranking.update(n)
	c.dirty = true
}

func affectsService(before, after clusterapi.JailState) bool {
	return before.Generation != after.Generation || before.Status.Ready != after.Status.Ready || before.Status.Address != after.Status.Address
}

// nodeChanged makes the next Tick reconcile the services that have a replica on the node.
func (c *Cluster) nodeChanged(n *node) {
	c.dirty = true
	for _, p := range n.jails {
		if s := c.services[p.Service]; s != nil {
			s.settled = false
		}
	}
}

func heldMessage(name string) string {
	return "the store is older than this node: apply your documents again, then run keel cluster accept " + name
}

// reached reports whether a position includes a revision of this term.
func (c *Cluster) reached(p clusterapi.Position, revision uint64) bool {
	return p.Term == c.position.Term && p.Revision >= revision
}

func (c *Cluster) assignment(p *placement) clusterapi.Assignment {
	if p.assigned == nil {
		j := p.Jail
		j.Spec.Image = p.Image.Ref
		j.Spec.DNSConfig = cmp.Or(j.Spec.DNSConfig, &apijail.DNSConfig{
			Nameservers: []string{clusterapi.DNSAddress(c.config.ServiceCIDR).String()}, Searches: []string{clusterapi.Domain},
		})
		p.assigned = &j
	}
	return clusterapi.Assignment{Generation: p.Generation, Recreate: p.Recreate, Jail: p.assigned}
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
	n.changed = c.Revision()
	c.nodeChanged(n)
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
			n.Accepted = n.last.Store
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
	c.releaseIngresses(n)
	c.setReport(n, &clusterapi.Report{})
	c.ranking.remove(n)
	c.joined = slices.DeleteFunc(c.joined, func(other *node) bool { return other == n })
	delete(c.subnets, n.Subnet)
	c.membersMu.Lock()
	delete(c.nodes, name)
	c.membersMu.Unlock()
	c.write("node/"+name, nil)
	return true, nil
}
