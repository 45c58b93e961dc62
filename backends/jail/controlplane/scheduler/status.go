package scheduler

import (
	"cmp"
	"slices"

	"github.com/tlspu/keel/api/clusterapi"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
)

func list[R, T any](records map[string]R, get func(string) (T, error)) []T {
	all := make([]T, len(records))
	for i, name := range sorted(records) {
		all[i], _ = get(name)
	}
	return all
}

// Nodes lists all nodes by name.
func (c *Cluster) Nodes() []clusterapi.Node { return list(c.nodes, c.Node) }

// Jails lists all jails by name.
func (c *Cluster) Jails() []jailapi.JailStatus { return list(c.jails, c.Jail) }

// Services lists all services by name.
func (c *Cluster) Services() []clusterapi.Service { return list(c.services, c.Service) }

// Identities lists all nodes and users by name.
func (c *Cluster) Identities() []clusterapi.Identity { return list(c.identities, c.Identity) }

// Volumes lists the volumes of cluster jails by name.
func (c *Cluster) Volumes() []jailapi.Volume { return list(c.volumes, c.Volume) }

// Identity returns a node or user.
func (c *Cluster) Identity(name string) (clusterapi.Identity, error) {
	id, ok := c.identities[name]
	if !ok {
		return id, notFound("identity", name)
	}
	return id, nil
}

// Volume returns a volume, with the details that its node last reported.
func (c *Cluster) Volume(name string) (v jailapi.Volume, err error) {
	n := c.nodes[c.volumes[name]]
	if n == nil {
		return v, notFound("volume", name)
	}
	if i := slices.IndexFunc(n.report.Volumes, func(v jailapi.Volume) bool { return v.Name == name }); i >= 0 {
		v = n.report.Volumes[i]
	}
	v.Name, v.Node = name, n.Name
	return v, nil
}

// Node returns the status of a node.
func (c *Cluster) Node(name string) (clusterapi.Node, error) {
	n := c.nodes[name]
	if n == nil {
		return clusterapi.Node{}, notFound("node", name)
	}
	out := clusterapi.Node{
		Name: name, Status: n.status, Cordoned: n.Cordoned, Address: n.Address.String(), Subnet: n.Subnet.String(), Platform: n.report.Platform,
		Capacity: n.report.Capacity, Committed: add(n.placed, n.unmanaged, 1), Jails: sorted(n.jails), Images: n.report.Images, Message: n.report.Problem,
	}
	for _, jail := range out.Jails {
		if p := n.jails[jail]; p.Deleting || n.Draining && p.movable() {
			out.Leaving, out.Message = append(out.Leaving, jail), cmp.Or(out.Message, p.reason)
		}
	}
	out.Ingresses = slices.Concat(sorted(n.ingresses), sorted(n.report.Ingress.States))
	slices.Sort(out.Ingresses)
	out.Ingresses = slices.Compact(out.Ingresses)
	for _, jail := range sorted(n.report.Jails) {
		if jail == apijail.IngressJail {
			continue
		}
		if n.report.Jails[jail].Generation == 0 {
			out.Unmanaged = append(out.Unmanaged, jail)
		} else if n.jails[jail] == nil {
			out.Leaving = append(out.Leaving, jail)
		}
	}
	if n.status == clusterapi.Held {
		out.Message = heldMessage(name)
	}
	return out, nil
}

// Jail returns the status of a jail's current generation.
func (c *Cluster) Jail(name string) (s jailapi.JailStatus, err error) {
	p := c.jails[name]
	if p == nil {
		return s, notFound("jail", name)
	}
	s.Phase = jailapi.Pending
	switch n := c.nodes[p.Node]; {
	case n == nil:
		s.Message, s.Progressing = cmp.Or(p.reason, "waiting for heartbeats"), p.reason == ""
	case n.status != clusterapi.Alive:
		s.Phase, s.Message, s.Progressing = jailapi.Unknown, "node "+n.Name+" is "+n.status, n.status == clusterapi.Unknown
	case n.report.Jails[name].Generation == p.Generation:
		s = n.report.Jails[name].Status
	default:
		last := n.report.Jails[name].Status
		if c.reached(n.report.Synced, p.revision) {
			s.LastError = cmp.Or(n.report.Errors[name], last.LastError)
		}
		s.Message, s.Progressing, s.Restarts = "waiting for node "+n.Name, s.LastError == "", last.Restarts
	}
	if p.Deleting {
		s.Phase = jailapi.Deleting
	}
	s.Name, s.Node, s.Record.Spec, s.Record.Deleting = name, p.Node, p.Jail.Redacted(), p.Deleting
	return s, nil
}

// Service returns the status of a service.
func (c *Cluster) Service(name string) (clusterapi.Service, error) {
	s := c.services[name]
	if s == nil {
		return clusterapi.Service{}, notFound("service", name)
	}
	e, want := c.endpoints(s), s.Document.Spec.Replicas
	out := clusterapi.Service{Name: name, Address: e.VIP.String(), Replicas: want}
	for _, r := range e.Replicas {
		out.Endpoints = append(out.Endpoints, r.String())
	}
	for _, index := range sorted(s.replicas) {
		p := s.replicas[index]
		if p.Template == s.Template && index < want {
			out.Updated++
		}
		if out.Message == "" && (!c.ready(p) || p.reason != "" && p.Template != s.Template) {
			j, _ := c.Jail(p.name())
			if j.LastExit != nil && !j.Running {
				j.Message = j.LastExit.String()
			}
			out.Message = p.name() + ": " + cmp.Or(j.LastError, j.Message, p.reason, string(j.Phase))
		}
	}
	if out.Message == "" && !s.Deleting && out.Updated == want && len(e.Replicas) == want && len(s.replicas) == want {
		for _, n := range c.troubled {
			if problem := n.report.Errors["service/"+name]; problem != "" {
				out.Message = max(out.Message, "node "+n.Name+": "+problem)
			}
		}
		out.Converged = out.Message == "" && c.propagated(s)
	}
	return out, nil
}

// StoredJail returns a jail's document, including sensitive values, or the zero value.
func (c *Cluster) StoredJail(name string) (doc apijail.Jail, image clusterapi.Image) {
	p := cmp.Or(c.jails[name], &placement{})
	return p.Jail, p.Image
}

// StoredService is like StoredJail.
func (c *Cluster) StoredService(name string) (doc apijail.Service, image clusterapi.Image) {
	s := cmp.Or(c.services[name], &service{})
	return s.Document, s.Image
}

// Resolvers returns up to two reachable nodes of each platform, the most common platform first.
func (c *Cluster) Resolvers() (names []string) {
	count := map[string]int{}
	for _, name := range sorted(c.nodes) {
		if n := c.nodes[name]; n.status == clusterapi.Alive || n.status == clusterapi.Held {
			if count[n.report.Platform]++; count[n.report.Platform] <= 2 {
				names = append(names, name)
			}
		}
	}
	slices.SortStableFunc(names, func(a, b string) int { return count[c.nodes[b].report.Platform] - count[c.nodes[a].report.Platform] })
	return names
}

// Counts returns the number of nodes by status and of jails by readiness.
func (c *Cluster) Counts() (nodes map[string]int, jails map[bool]int) {
	nodes, jails = map[string]int{}, map[bool]int{}
	for _, n := range c.nodes {
		nodes[n.status]++
	}
	for _, p := range c.jails {
		jails[c.ready(p)]++
	}
	return nodes, jails
}
