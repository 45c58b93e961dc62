package scheduler

import (
	"cmp"
	"net/http"
	"slices"

	"github.com/tlspu/keel/api/clusterapi"
	apijail "github.com/tlspu/keel/api/jail"
)

// An ingress stays on its node, because public DNS points there. Only exported fields are stored.
type ingress struct {
	Document   apijail.Ingress
	Node       string // empty while pending
	Generation uint64
	Deleting   bool // until the node confirms that it no longer serves it

	revision uint64 // of this generation; 0 if it is from an earlier term
	reason   string // why it is pending
}

func (i *ingress) name() string { return i.Document.Metadata.Name }

func (c *Cluster) indexIngress(i *ingress) {
	if n := c.nodes[i.Node]; n != nil {
		n.ingresses[i.name()], n.changed = i, c.Revision()
	}
}

func (c *Cluster) saveIngress(i *ingress) {
	i.Generation, i.revision, c.ingresses[i.name()] = c.newGeneration(), c.Revision()+1, i
	c.write("ingress/"+i.name(), i)
	c.indexIngress(i)
}

// leavesDeadNode reports whether naming a node moves an ingress. A dead node cannot confirm a deletion.
func (c *Cluster) leavesDeadNode(i *ingress, to string) bool {
	n := c.nodes[i.Node]
	return n != nil && n.status == clusterapi.Dead && to != "" && to != i.Node
}

// CheckIngress returns the reason why a valid document conflicts with the cluster. It ignores a
// missing service, which a dry run may not have created.
func (c *Cluster) CheckIngress(doc *apijail.Ingress) error {
	name, node := doc.Metadata.Name, doc.Spec.Node
	switch old := c.ingresses[name]; {
	case node != "" && c.nodes[node] == nil:
		return notFound("node", node)
	case old == nil, c.leavesDeadNode(old, node):
	case old.Deleting:
		return conflict("ingress %s is being deleted: apply it again when it is gone", name)
	case node != "" && old.Node != "" && node != old.Node:
		return conflict("ingress %s is on node %s: delete it first to move it", name, old.Node)
	}
	hosts := doc.Spec.Hosts()
	for _, other := range sorted(c.ingresses) {
		for _, host := range c.ingresses[other].Document.Spec.Hosts() {
			if other != name && slices.Contains(hosts, host) {
				return conflict("host %s belongs to ingress %s: remove it there, or add your backend to its spec.paths", host, other)
			}
		}
	}
	for _, r := range doc.Spec.Routes() {
		if s := c.services[r.Backend.Service]; s != nil && s.Document.Spec.Port != r.Backend.Port {
			return conflict("service %s has port %d, not %d: correct the backend", r.Backend.Service, s.Document.Spec.Port, r.Backend.Port)
		}
	}
	return nil
}

// ApplyIngress stores an ingress. The next Tick chooses its node, if it has none.
func (c *Cluster) ApplyIngress(doc *apijail.Ingress) (changed bool, err error) {
	if err := c.CheckIngress(doc); err != nil {
		return false, err
	}
	for _, r := range doc.Spec.Routes() {
		if c.services[r.Backend.Service] == nil {
			return false, Errorf(http.StatusBadRequest, "the cluster has no service %q: apply it before the ingress", r.Backend.Service)
		}
	}
	i := cmp.Or(c.ingresses[doc.Metadata.Name], &ingress{})
	if same(i.Document, doc) {
		return false, nil
	}
	if n := c.nodes[i.Node]; c.leavesDeadNode(i, doc.Spec.Node) {
		delete(n.ingresses, i.name())
		n.changed, i.Node, i.Deleting = c.Revision()+1, "", false
	}
	i.Document, i.Node = *doc, cmp.Or(i.Node, doc.Spec.Node)
	for _, n := range c.held { // a restored store adopts the ingress where it runs
		if _, there := n.report.Ingress.States[i.name()]; there {
			i.Node = cmp.Or(i.Node, n.Name)
		}
	}
	c.saveIngress(i)
	return true, nil
}

// DeleteIngress starts deleting an ingress.
func (c *Cluster) DeleteIngress(name string) (changed bool, err error) {
	i := c.ingresses[name]
	if i == nil {
		return false, notFound("ingress", name)
	}
	i.Deleting = true
	c.saveIngress(i)
	return true, nil
}

// releaseIngresses makes the ingresses of a node that is being removed pending.
func (c *Cluster) releaseIngresses(n *node) {
	for _, name := range sorted(n.ingresses) {
		n.ingresses[name].Node = ""
		c.saveIngress(n.ingresses[name])
	}
}

func (c *Cluster) reconcileIngresses() {
	for _, name := range sorted(c.ingresses) {
		if i := c.ingresses[name]; i.Deleting {
			c.removeIngress(i)
		} else if i.Node == "" {
			if i.Node, i.reason = c.pickIngressNode(&i.Document.Spec); i.Node != "" {
				c.saveIngress(i)
			}
		}
	}
}

func (c *Cluster) removeIngress(i *ingress) {
	if n := c.nodes[i.Node]; n != nil {
		if _, served := n.report.Ingress.States[i.name()]; served || !c.reached(n.report.Ingress.Synced, i.revision) {
			return
		}
		delete(n.ingresses, i.name())
	}
	delete(c.ingresses, i.name())
	c.write("ingress/"+i.name(), nil)
}

// pickIngressNode prefers the node with the most ingresses, so that a cluster needs few public
// addresses, and then the most headroom.
func (c *Cluster) pickIngressNode(spec *apijail.IngressSpec) (name, reason string) {
	rejected, most := map[string]int{}, -1
	for n := range c.ranking.all {
		switch {
		case spec.Node != "" && spec.Node != n.Name:
			rejected["not spec.node"]++
		case n.status != clusterapi.Alive:
			rejected[n.status]++
		case n.Cordoned:
			rejected["cordoned"]++
		case spec.TLS.Email != "" && !n.report.Ingress.ACME:
			rejected["no ACME settings: set dns-provider and dns-credentials on an agent"]++
		case slices.ContainsFunc(apijail.IngressPorts(), func(p apijail.Port) bool { return n.portTaken(p, apijail.IngressJail) }):
			rejected["host port 80 or 443 in use"]++
		case len(n.ingresses) > most:
			name, most = n.Name, len(n.ingresses)
		}
	}
	if name != "" {
		return name, ""
	}
	return "", noNodeFits(rejected)
}

func (n *node) ingressAssignments() map[string]clusterapi.IngressAssignment {
	all := map[string]clusterapi.IngressAssignment{}
	for name, i := range n.ingresses {
		if !i.Deleting {
			all[name] = clusterapi.IngressAssignment{Generation: i.Generation, Ingress: i.Document}
		}
	}
	return all
}

// Ingresses lists all ingresses by name.
func (c *Cluster) Ingresses() []clusterapi.Ingress { return list(c.ingresses, c.Ingress) }

// Ingress returns the status of an ingress's current generation.
func (c *Cluster) Ingress(name string) (clusterapi.Ingress, error) {
	i := c.ingresses[name]
	if i == nil {
		return clusterapi.Ingress{}, notFound("ingress", name)
	}
	spec, n := &i.Document.Spec, c.nodes[i.Node]
	out := clusterapi.Ingress{Name: name, Hosts: spec.Hosts(), Backend: spec.Backend, Paths: spec.Paths, Node: i.Node}
	if n == nil {
		out.Message = cmp.Or(i.reason, "choosing a node")
		return out, nil
	}
	state := n.report.Ingress.States[name]
	switch out.Expires = state.Expires; {
	case n.status != clusterapi.Alive:
		out.Message = "node " + n.Name + " is " + n.status
	case i.Deleting:
		out.Message, out.LastError = "deleting", state.LastError
	case state.Generation != i.Generation:
		out.Message = "waiting for node " + n.Name
	default:
		out.Ready, out.Message, out.LastError = state.Ready, state.Message, state.LastError
		for _, r := range spec.Routes() {
			if problem := n.report.Errors["service/"+r.Backend.Service]; problem != "" {
				out.Ready, out.LastError = false, cmp.Or(out.LastError, "service "+r.Backend.Service+": "+problem)
			}
		}
	}
	return out, nil
}

// StoredIngress returns an ingress's document, including its key, or the zero value.
func (c *Cluster) StoredIngress(name string) apijail.Ingress {
	return cmp.Or(c.ingresses[name], &ingress{}).Document
}
