package scheduler

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"math"
	"net/http"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/tlspu/keel/api/clusterapi"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
)

// A placement is a jail and its node. Only exported fields are stored.
type placement struct {
	Jail       apijail.Jail
	Image      clusterapi.Image
	Node       string // empty while pending
	Requested  string `json:",omitzero"` // the node that the operator named
	Generation uint64
	Recreate   bool
	Deleting   bool `json:",omitzero"` // until the node confirms that the jail is gone

	Service  string
	Index    int
	Template uint64 // the version of the service's template

	revision  uint64        // of this generation; 0 if it is from an earlier term
	assigned  *apijail.Jail // as sent to its node; shared, so that deltas only compare pointers
	reason    string        // why it cannot be placed or moved
	withdrawn time.Duration // when it stopped getting new connections; 0 if it gets them
}

func (p *placement) name() string { return p.Jail.Metadata.Name }

// movable excludes jails that would lose data or their address, and jobs that would run twice.
func (p *placement) movable() bool {
	s := &p.Jail.Spec
	return len(s.Volumes) == 0 && p.Requested == "" && s.Network.Address == "" && (p.Service != "" || s.RestartPolicy == apijail.Always)
}

func (p *placement) resources() clusterapi.Resources {
	return quantities(p.Jail.Spec.Resources.CPU, p.Jail.Spec.Resources.Memory)
}

func quantities(cpu apijail.CPU, memory apijail.Memory) (r clusterapi.Resources) {
	r.CPU, _ = cpu.Percent() // documents are validated
	r.Memory, _ = memory.Bytes()
	return r
}

func add(a, b clusterapi.Resources, factor int64) clusterapi.Resources {
	return clusterapi.Resources{CPU: a.CPU + factor*b.CPU, Memory: a.Memory + factor*b.Memory}
}

func (c *Cluster) index(p *placement) {
	c.jails[p.name()] = p
	if n := c.nodes[p.Node]; n != nil {
		n.jails[p.name()], n.placed, n.changed = p, add(n.placed, p.resources(), 1), c.Revision()
		c.ranking.update(n)
	}
	if s := c.services[p.Service]; s != nil {
		s.replicas[p.Index] = p
		s.perNode[p.Node]++
		s.settled = false
	} else {
		c.standalone[p.name()] = p
	}
}

func (c *Cluster) unindex(p *placement) {
	delete(c.jails, p.name())
	delete(c.standalone, p.name())
	if n := c.nodes[p.Node]; n != nil {
		delete(n.jails, p.name())
		n.placed, n.changed = add(n.placed, p.resources(), -1), c.Revision()
		c.ranking.update(n)
	}
	if s := c.services[p.Service]; s != nil {
		delete(s.replicas, p.Index)
		s.perNode[p.Node]--
		s.settled = false
	}
}

// save stores a new generation of a jail, after the location of its volumes.
func (c *Cluster) save(p placement) {
	for _, v := range p.Jail.Spec.Volumes {
		if p.Node != "" && c.volumes[v.Name] == "" && (v.HostPath == "" || p.Service != "") {
			c.volumes[v.Name] = p.Node
			c.write("volume/"+v.Name, p.Node)
		}
	}
	p.Generation, p.revision, p.withdrawn, p.assigned = c.newGeneration(), c.Revision()+1, 0, nil
	c.write("jail/"+p.name(), &p)
	if old := c.jails[p.name()]; old != nil {
		c.unindex(old)
	}
	c.index(&p)
}

// newGeneration includes the term, because revisions repeat after a restore. The result is not 0,
// and is exact as a JSON number.
func (c *Cluster) newGeneration() uint64 {
	sum := sha256.Sum256([]byte(c.position.Term))
	return binary.BigEndian.Uint64(sum[:])>>12 + c.Revision() + 1
}

func (c *Cluster) forget(p *placement) {
	c.write("jail/"+p.name(), nil)
	c.unindex(p)
}

// pick returns the best node for a jail, or the reason why none fits. It prefers nodes with
// fewer replicas of the same service, then more headroom, then the lower name.
func (c *Cluster) pick(p *placement) (name, reason string) {
	s := cmp.Or(c.services[p.Service], &service{})
	interchangeable := p.Node == "" && len(p.Jail.Spec.Volumes) == 0
	if interchangeable && s.noFit != "" {
		return "", s.noFit
	}
	need, homes, rejected, fewest := p.resources(), c.homes(p), map[string]int{}, math.MaxInt
	for n := range c.ranking.all {
		why, siblings := "", s.perNode[n.Name]
		switch {
		case siblings >= fewest, p.Requested != "" && p.Requested != n.Name:
			continue
		case n.status != clusterapi.Alive:
			why = n.status
		case n.Cordoned:
			why = "cordoned"
		default:
			why = n.misfit(p, need, homes)
		}
		if why != "" {
			rejected[why]++
			continue
		}
		if name, fewest = n.Name, siblings; fewest == 0 {
			break
		}
	}
	if name != "" {
		return name, ""
	}
	reason = noNodeFits(rejected)
	if interchangeable && rejected[nameTaken] == 0 {
		s.noFit = reason
	}
	return "", reason
}

const nameTaken = "an unmanaged jail has this name"

// noNodeFits formats the number of nodes that were rejected for each reason.
func noNodeFits(rejected map[string]int) string {
	var reasons []string
	for _, why := range sorted(rejected) {
		reasons = append(reasons, fmt.Sprintf("%s (%d)", why, rejected[why]))
	}
	return "no node fits: " + cmp.Or(strings.Join(reasons, ", "), "none has joined")
}

func (n *node) free() clusterapi.Resources {
	return add(n.report.Capacity, add(n.placed, n.unmanaged, 1), -1)
}

// homes returns, for each existing volume of a jail, the nodes that have it.
func (c *Cluster) homes(p *placement) (homes [][]string) {
	for _, v := range p.Jail.Spec.Volumes {
		if nodes := c.VolumeNodes(v.Name); len(nodes) > 0 && (v.HostPath == "" || p.Service != "") {
			homes = append(homes, nodes)
		}
	}
	return homes
}

// VolumeNodes returns the recorded node of a volume, or else the nodes that report one.
func (c *Cluster) VolumeNodes(name string) []string {
	if node := c.volumes[name]; node != "" {
		return []string{node}
	}
	return slices.Sorted(slices.Values(c.reportedVolumes[name]))
}

// CheckVolumeUnused fails if a jail that is assigned to the node declares the volume.
func (c *Cluster) CheckVolumeUnused(name, node string) error {
	if n := c.nodes[node]; n != nil {
		for _, jail := range sorted(n.jails) {
			if slices.ContainsFunc(n.jails[jail].Jail.Spec.Volumes, func(v apijail.Volume) bool { return v.Name == name }) {
				return conflict("volume %s is in use: delete jail %s first", name, jail)
			}
		}
	}
	return nil
}

// ForgetVolume records that a node no longer has a volume, and reports whether that is new.
func (c *Cluster) ForgetVolume(name, node string) bool {
	if c.volumes[name] != node || c.CheckVolumeUnused(name, node) != nil {
		return false
	}
	delete(c.volumes, name)
	c.write("volume/"+name, nil)
	return true
}

// misfit returns why a jail cannot run on the node, or "". It may replace its own older version.
func (n *node) misfit(p *placement, need clusterapi.Resources, homes [][]string) string {
	free, spec, old := n.free(), &p.Jail.Spec, n.jails[p.name()]
	if old != nil {
		free = add(free, old.resources(), 1)
	}
	for _, nodes := range homes {
		if !slices.Contains(nodes, n.Name) {
			return "its volume is on " + strings.Join(nodes, ", ")
		}
	}
	if spec.Network.Address != "" {
		if address, _ := netip.ParsePrefix(spec.Network.Address); address.Masked() != n.Subnet {
			return "address outside the node's subnet"
		}
	}
	switch existing, exists := n.report.Jails[p.name()]; {
	case exists && existing.Generation == 0:
		return nameTaken
	case p.Image.Platform != "" && p.Image.Platform != n.report.Platform, len(spec.Parameters) > 0 && strings.HasPrefix(n.report.Platform, "linux/"):
		return "wrong platform"
	case p.Image.Local != "" && (old == nil || old.Image != p.Image) && !slices.Contains(n.report.Images, p.Image.Local):
		return "image not imported"
	case need.CPU > free.CPU:
		return "insufficient cpu"
	case need.Memory > free.Memory:
		return "insufficient memory"
	case old == nil && max(len(n.jails), len(n.report.Jails)) >= maxJailsPerNode:
		return "no free address"
	case slices.ContainsFunc(spec.Ports, func(port apijail.Port) bool { return n.portTaken(port, p.name()) }):
		return "host port in use"
	}
	return ""
}

func (n *node) portTaken(port apijail.Port, except string) bool {
	if len(n.ingresses) > 0 && except != apijail.IngressJail && slices.ContainsFunc(apijail.IngressPorts(), port.Conflicts) {
		return true
	}
	for name, p := range n.jails {
		if name != except && slices.ContainsFunc(p.Jail.Spec.Ports, port.Conflicts) {
			return true
		}
	}
	for name, j := range n.report.Jails {
		if name != except && slices.ContainsFunc(j.Ports, port.Conflicts) {
			return true
		}
	}
	return false
}

// place assigns a jail to the best node. If none fits, it stays where it is.
func (c *Cluster) place(p *placement) {
	next := *p
	next.Node, next.reason = c.pick(p)
	if p.reason = next.reason; next.Node != "" {
		c.save(next)
	}
}

// remove starts or completes the deletion of a jail. A dead node does not hold up a service,
// because it deletes unassigned replicas when it returns.
func (c *Cluster) remove(p *placement) {
	switch n := c.nodes[p.Node]; {
	case n == nil, p.Service != "" && n.status == clusterapi.Dead:
		c.forget(p)
	case !p.Deleting:
		next := *p
		next.Deleting = true
		c.save(next)
	case n.report.Jails[p.name()].Status.Phase == jailapi.Unknown: // its record may be unreadable
	case c.reached(n.report.Synced, p.revision) && n.report.Jails[p.name()].Generation == 0:
		c.forget(p)
	}
}

func (c *Cluster) evicting(p *placement) bool {
	n := c.nodes[p.Node]
	return n != nil && n.Draining && n.status == clusterapi.Alive && p.movable()
}

func (c *Cluster) reconcileJails() {
	var names []string
	for name, p := range c.standalone {
		if p.Deleting || p.Node == "" || c.evicting(p) {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	for _, name := range names {
		if p := c.jails[name]; p.Deleting {
			c.remove(p)
		} else {
			c.place(p)
		}
	}
}

// owner returns the service whose replica would have this name, or "".
func owner(jail string) string {
	at := strings.LastIndexByte(jail, '-')
	if index, err := strconv.Atoi(jail[at+1:]); at > 0 && err == nil && strconv.Itoa(index) == jail[at+1:] {
		return jail[:at]
	}
	return ""
}

// CheckJail returns the reason why a valid document cannot be applied. node may be empty.
func (c *Cluster) CheckJail(j *apijail.Jail, node string, recreate bool) error {
	name := j.Metadata.Name
	switch old := c.jails[name]; {
	case c.services[owner(name)] != nil:
		return Errorf(http.StatusBadRequest, "the name %s is reserved for a replica of service %s: choose another name", name, owner(name))
	case node != "" && c.nodes[node] == nil:
		return notFound("node", node)
	case old == nil || old.Node == "":
	case old.Deleting:
		return conflict("jail %s is being deleted: apply it again when it is gone", name)
	case node != "" && node != old.Node:
		return conflict("jail %s is on node %s: delete it first to move it", name, old.Node)
	case !recreate:
		if err := apijail.Transition(&old.Jail, j); err != nil {
			return conflict("%v", err)
		}
	}
	return checkBridge(j.Spec.Network.Bridge)
}

func checkBridge(name string) error {
	if name != "" && name != apijail.DefaultBridge {
		return Errorf(http.StatusBadRequest, "network.bridge: a cluster only routes %s: remove the field", apijail.DefaultBridge)
	}
	return nil
}

// planJail returns the next generation of a jail, or nil if it is unchanged.
func (c *Cluster) planJail(j *apijail.Jail, image clusterapi.Image, node string, recreate bool) (*placement, error) {
	if err := c.CheckJail(j, node, recreate); err != nil {
		return nil, err
	}
	p := &placement{Jail: *j, Image: image, Requested: node, Recreate: recreate}
	if old := c.jails[p.name()]; old != nil {
		p.Node, p.Requested = old.Node, cmp.Or(node, old.Requested)
		if same(old.Jail, j) && old.Image == image && old.Requested == p.Requested {
			return nil, nil
		}
		p.Recreate = recreate || old.Recreate // the node may not have seen the previous generation
	}
	if n := c.nodes[p.Node]; n != nil {
		if n.status == clusterapi.Dead || n.status == clusterapi.Unknown {
			return nil, conflict("jail %s is on node %s, which is %s: try again when it is back", p.name(), n.Name, n.status)
		}
		if why := n.misfit(p, p.resources(), c.homes(p)); why != "" {
			return nil, Errorf(http.StatusInsufficientStorage, "jail %s would not fit its node %s: %s", p.name(), n.Name, why)
		}
	} else if p.Node = c.heldOn(p); p.Node == "" && !c.waiting() {
		p.Node, p.reason = c.pick(p)
	}
	return p, nil
}

// DryRunJail returns the error of ApplyJail, assuming that a new image is available.
func (c *Cluster) DryRunJail(j *apijail.Jail, node string, recreate bool) error {
	old, image := c.StoredJail(j.Metadata.Name)
	if old.Spec.Image != j.Spec.Image {
		image = clusterapi.Image{}
	}
	_, err := c.planJail(j, image, node, recreate)
	return err
}

// ApplyJail stores a jail. Once placed, it stays on its node.
func (c *Cluster) ApplyJail(j *apijail.Jail, image clusterapi.Image, node string, recreate bool) (changed bool, err error) {
	p, err := c.planJail(j, image, node, recreate)
	if p != nil {
		c.save(*p)
	}
	return p != nil, err
}

// heldOn returns the held node that already runs a jail which a restored store lacks.
func (c *Cluster) heldOn(p *placement) (name string) {
	for _, n := range c.held {
		if n.report.Jails[p.name()].Generation != 0 && cmp.Or(p.Requested, n.Name) == n.Name {
			name = max(name, n.Name)
		}
	}
	return name
}

// DeleteJail starts deleting a jail. If node is set, the jail must be there.
func (c *Cluster) DeleteJail(name, node string) error {
	p := c.jails[name]
	switch {
	case p == nil:
		return notFound("jail", name)
	case node != "" && node != cmp.Or(p.Node, p.Requested):
		return conflict("jail %s is not on node %s: see keel get jails %s", name, node, name)
	case p.Service != "":
		return conflict("jail %s is a replica: scale or delete service %s", name, p.Service)
	}
	c.remove(p)
	return nil
}
