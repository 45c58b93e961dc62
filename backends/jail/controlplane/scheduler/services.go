package scheduler

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"net/http"
	"net/netip"
	"slices"
	"strings"

	"github.com/tlspu/keel/api/clusterapi"
	apijail "github.com/tlspu/keel/api/jail"
)

// A service is a set of replicas behind a virtual IP. Only exported fields are stored.
type service struct {
	Document apijail.Service
	Image    clusterapi.Image
	VIP      netip.Addr
	Template uint64 // identifies the template and its image
	Deleting bool

	replicas    map[int]*placement
	perNode     map[string]int // number of replicas
	published   clusterapi.Endpoints
	publishedAt uint64 // the network revision that introduced published
	digest      digest // of published
	settled     bool   // Tick skips it until it, a replica or a replica's node changes
	noFit       string // why no further replica fits in this Tick
}

func (s *service) replica(index int) placement {
	return placement{Jail: s.Document.Replica(index), Image: s.Image, Recreate: true, Service: s.Document.Metadata.Name, Index: index, Template: s.Template}
}

// templateID depends only on content, so that a rollback keeps the replicas that were not updated.
func templateID(doc *apijail.Service, image clusterapi.Image) uint64 {
	sum := sha256.Sum256(encode([]any{&doc.Spec.Template, image}))
	return binary.BigEndian.Uint64(sum[:])
}

// CheckService returns the reason why a valid document cannot be applied.
func (c *Cluster) CheckService(doc *apijail.Service) error {
	name, spec := doc.Metadata.Name, &doc.Spec
	switch old := c.services[name]; {
	case old == nil:
		for jail := range c.standalone {
			if strings.HasPrefix(jail, name) && owner(jail) == name {
				return Errorf(http.StatusBadRequest, "jail %s has the name of a replica: delete it, or rename the service", jail)
			}
		}
	case old.Deleting:
		return conflict("service %s is being deleted: apply it again when it is gone", name)
	case old.Document.Spec.Port != spec.Port, !slices.Equal(old.Document.Spec.Template.Volumes, spec.Template.Volumes):
		return conflict("the port and volumes of service %s cannot change: delete it and apply it again", name)
	case spec.UpdateStrategy != apijail.RollingUpdate && !same(old.Document.Spec.Template, spec.Template):
		return conflict("the template of service %s cannot change: set spec.updateStrategy to RollingUpdate", name)
	}
	return checkBridge(spec.Template.Network.Bridge)
}

// ApplyService stores a service. The next Tick places its replicas.
func (c *Cluster) ApplyService(doc *apijail.Service, image clusterapi.Image) (changed bool, err error) {
	if err := c.CheckService(doc); err != nil {
		return false, err
	}
	name := doc.Metadata.Name
	s := c.services[name]
	switch {
	case s == nil:
		pool := c.config.ServiceCIDR
		used := map[netip.Addr]bool{pool.Addr(): true, clusterapi.DNSAddress(pool): true}
		for _, other := range c.services {
			used[other.VIP] = true
		}
		vip, ok := probe(pool, 32, name, func(a netip.Addr) bool { return !used[a] && pool.Contains(a.Next()) })
		if !ok {
			return false, Errorf(http.StatusInsufficientStorage, "service-cidr %s has no free address: delete a service", pool)
		}
		s = &service{VIP: vip, Image: image, Template: templateID(doc, image), replicas: map[int]*placement{}, perNode: map[string]int{}}
	case same(s.Document, doc):
		return false, nil
	case !same(s.Document.Spec.Template, doc.Spec.Template):
		s.Template, s.Image = templateID(doc, image), image
	}
	s.Document, s.settled, c.services[name] = *doc, false, s
	c.write("service/"+name, s)
	return true, nil
}

// DeleteService starts deleting a service and its replicas. Volumes stay.
func (c *Cluster) DeleteService(name string) (changed bool, err error) {
	s := c.services[name]
	if s == nil {
		return false, notFound("service", name)
	}
	s.Deleting, s.Document.Spec.Replicas, s.settled = true, 0, false
	c.write("service/"+name, s)
	return true, nil
}

// ready reports whether the current generation of a jail can take traffic.
func (c *Cluster) ready(p *placement) bool {
	n := c.nodes[p.Node]
	if n == nil || n.status != clusterapi.Alive || p.Deleting {
		return false
	}
	j := n.report.Jails[p.name()]
	return j.Generation == p.Generation && j.Status.Ready
}

func (c *Cluster) endpoints(s *service) clusterapi.Endpoints {
	port := uint16(s.Document.Spec.Port)
	e := clusterapi.Endpoints{VIP: netip.AddrPortFrom(s.VIP, port)}
	for _, p := range s.replicas {
		n := c.nodes[p.Node]
		if n == nil || p.withdrawn != 0 {
			continue
		}
		j := n.report.Jails[p.name()]
		serving := c.ready(p) || n.status == clusterapi.Held && j.Generation != 0 && j.Status.Ready
		// A node must not direct traffic outside its own subnet.
		if addr, _ := netip.ParseAddr(j.Status.Address); serving && n.Subnet.Contains(addr) {
			e.Replicas = append(e.Replicas, netip.AddrPortFrom(addr, port))
		}
	}
	slices.SortFunc(e.Replicas, netip.AddrPort.Compare)
	return e
}

// withdraw stops new connections to a replica, and reports whether it can be stopped now.
func (c *Cluster) withdraw(s *service, p *placement) bool {
	p.withdrawn, c.dirty = cmp.Or(p.withdrawn, c.now), true
	waited := c.now - p.withdrawn
	return !c.ready(p) || waited >= 2*c.config.NodeTimeout || waited >= 2*c.config.HeartbeatInterval && c.propagated(s)
}

func (c *Cluster) outdated(s *service, p *placement) bool {
	return p.Template != s.Template || c.evicting(p)
}

// wanted returns the number of replicas. A stateless service has an extra one while replicas
// are being replaced, and keeps it until the last of those is ready.
func (c *Cluster) wanted(s *service) int {
	want := s.Document.Spec.Replicas
	extra := s.replicas[want]
	for index, p := range s.replicas {
		if index < want && p.Node != "" && p.movable() && (c.outdated(s, p) || extra != nil && c.ready(extra) && !c.ready(p)) {
			return want + 1
		}
	}
	return want
}

// settled reports whether exactly the declared replicas are up to date and on live nodes.
func (c *Cluster) settled(s *service) bool {
	want := s.Document.Spec.Replicas
	for index, p := range s.replicas {
		if index >= want || p.Node == "" || p.Deleting || c.nodes[p.Node].status != clusterapi.Alive || c.outdated(s, p) {
			return false
		}
	}
	return len(s.replicas) == want
}

func (c *Cluster) reconcileService(s *service) {
	s.noFit = ""
	want := c.wanted(s)
	for _, index := range sorted(s.replicas) {
		if p := s.replicas[index]; p.Deleting || index >= want && c.withdraw(s, p) {
			c.remove(p)
		}
	}
	for index := range want {
		switch p := s.replicas[index]; {
		case p == nil, p.Node == "" && p.Template != s.Template:
			next := s.replica(index)
			if next.Node = c.heldOn(&next); next.Node == "" {
				next.Node, next.reason = c.pick(&next)
			}
			c.save(next)
		case p.Deleting:
		case p.Node == "", p.movable() && c.nodes[p.Node].status == clusterapi.Dead:
			c.place(p)
		}
	}
	c.replaceNext(s, want)
	if name := s.Document.Metadata.Name; s.Deleting && len(s.replicas) == 0 {
		delete(c.services, name)
		c.write("service/"+name, nil)
	}
}

// replaceNext updates or evicts one replica, preferring one that is not ready. It does nothing
// while an up-to-date replica is not ready, so a bad version halts the update.
func (c *Cluster) replaceNext(s *service, want int) {
	var old *placement
	halted, pending := false, false
	for index := range want {
		switch p := s.replicas[index]; {
		case p.Node == "":
			pending = true
		case p.Deleting || c.nodes[p.Node].status != clusterapi.Alive:
			halted = true
		case !c.outdated(s, p):
			halted = halted || !c.ready(p)
		case old == nil || c.ready(old) && !c.ready(p):
			old = p
		}
	}
	var next placement
	if old != nil && !halted {
		next = s.replica(old.Index)
		if why := c.nodes[old.Node].misfit(&next, next.resources(), nil); why == "" && !c.evicting(old) {
			next.Node = old.Node
		} else if old.reason = "the update does not fit its node: " + why; old.movable() {
			next.Node, old.reason = c.pick(&next)
		}
	}
	// If the extra replica took the last slot, the old one becomes pending and inherits that slot.
	extra := s.replicas[s.Document.Spec.Replicas]
	proceed := next.Node != "" || old != nil && old.movable() && !halted && !pending && extra != nil && c.ready(extra) && !c.outdated(s, extra)
	for index := range want {
		if p := s.replicas[index]; p != old || !proceed {
			p.withdrawn = 0
		}
	}
	if proceed && c.withdraw(s, old) {
		c.save(next)
	}
}
