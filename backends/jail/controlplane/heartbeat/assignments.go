package heartbeat

import (
	"bytes"
	"maps"
	"slices"
	"sync"

	"github.com/tlspu/keel/api/clusterapi"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/controlplane/state"
	"github.com/tlspu/keel/backends/jail/internal/secret"
)

// Stage prepares the workloads, routes and service endpoints that nodes get with their next heartbeats. Nothing is sent
// until the returned function is called. Call that function after all queued writes are durable, and before the next
// Stage. It may run concurrently with other access to the state.
func (m *Monitor) Stage() (publish func()) {
	shared := &view{position: m.state.Position(), fenced: m.state.FencedSubnets.Subnets()}
	if !m.Waiting() {
		shared.network = m.network.feed
	}

	lostHosts := sync.OnceValue(m.lostHosts)

	deliveries := map[*mailbox]delivery{}
	for _, member := range m.members {
		node := member.node
		if member.staged != 0 && node.Changed <= member.staged {
			continue
		}

		member.staged = shared.position.Revision

		assignments := m.assignments(node)
		assignments.LostHosts = lostHosts()

		deliveries[member.mailbox] = delivery{
			approved:    node.Approved,
			assignments: assignments,
			capability:  node.Capability,
		}
	}

	return func() {
		// Store the view first, so that the Hub knows the position of the new assignments before any node gets them.
		m.hub.view.Store(shared)

		for box, outgoing := range deliveries {
			box.mu.Lock()
			box.outgoing = outgoing
			box.mu.Unlock()
		}
	}
}

// assignments returns everything that is assigned to a node. It withholds the documents that the node's agent would not
// understand, but still lists their names, because an agent deletes whatever is missing from the list.
func (m *Monitor) assignments(node *state.Node) *clusterapi.Assignments {
	all := &clusterapi.Assignments{
		Position:  m.state.Position(),
		Jails:     make(map[string]clusterapi.Assignment, len(node.Jails)),
		Ingresses: make(map[string]clusterapi.IngressAssignment, len(node.Ingresses)),
	}

	for name, jail := range node.Jails {
		if jail.Deleting {
			continue
		}

		all.Jails[name] = m.assignment(node, jail)

		if service := m.state.Services[jail.Service]; service != nil && service.MustPull(jail) {
			m.addPull(all, node, service.Image.Ref, &service.Document.Spec.Template)
		}
	}

	m.addTransfers(all, node)
	m.addVolumes(all, node)

	slices.Sort(all.Images)
	all.Images = slices.Compact(all.Images)

	for name := range node.Serving {
		if node.Jails[name] == nil {
			all.Jails[name] = clusterapi.Assignment{Withheld: "this copy keeps running until its replacement is ready"}
		}
	}

	for name, ingress := range node.Ingresses {
		if !ingress.Deleting {
			all.Ingresses[name] = m.ingressAssignment(node, ingress)
		}
	}

	return all
}

func (m *Monitor) ingressAssignment(node *state.Node, ingress *state.Ingress) clusterapi.IngressAssignment {
	assignment := clusterapi.IngressAssignment{
		Generation:  ingress.Generation,
		Certificate: m.state.Secrets.Certificate(ingress),
		Passive:     ingress.Waiting || ingress.Node != node.Name,
	}

	if orderer := m.state.Nodes[ingress.Node]; orderer != nil && orderer != node {
		assignment.Orderer = apijail.Gateway(orderer.Subnet).Addr()
	}

	if node.Understands(ingress.Needs) {
		assignment.Ingress = &ingress.Document

		// Without a password file, the node admits nobody, and reports that.
		assignment.Passwords, _ = secret.PasswordFiles(&ingress.Document.Spec, m.state.Secrets.Lookup)
	} else {
		assignment.Withheld = ingress.Needs.Unmet(node.Name)
	}

	return assignment
}

// assignment returns the instructions for a node about one of its jails. It withholds the jail's document if the agent
// is too old, no jail may start on one of the volumes, a dependency is not met, or the Secrets cannot be decrypted. The
// node leaves a withheld jail as it is.
func (m *Monitor) assignment(node *state.Node, jail *state.Jail) clusterapi.Assignment {
	assignment := clusterapi.Assignment{Generation: jail.Generation, Recreate: jail.Recreate}
	values, err := m.state.Secrets.Values(jail)
	blockReason := m.state.Volumes.BlockReasonOf(jail)

	switch {
	case !node.Understands(jail.Needs):
		assignment.Withheld = jail.Needs.Unmet(node.Name)
	case blockReason != "":
		assignment.Withheld = blockReason
	case jail.Waiting:
		assignment.Withheld = "the jail waits for its dependencies"
	case err != nil:
		assignment.Withheld = err.Error()
	default:
		assignment.Jail = m.documentForNode(jail)
		assignment.Secrets.Values = m.state.Secrets.WithRepositories(&jail.Document.Spec, values)
		assignment.Secrets.Logins = m.state.Secrets.Logins(&jail.Document.Spec, node)
	}

	assignment.Volumes = m.volumesWithData(jail)

	return assignment
}

// addPull tells a node to pull an image ahead of time, with the spec's registry logins.
func (m *Monitor) addPull(all *clusterapi.Assignments, node *state.Node, ref string, spec *apijail.Spec) {
	all.Images = append(all.Images, ref)

	logins := m.state.Secrets.Logins(spec, node)
	if len(logins) == 0 {
		return
	}

	if all.Logins == nil {
		all.Logins = map[string]apijail.Logins{}
	}

	// Several services may use the same image. Sort their logins, so that the result does not depend on map order.
	merged := append(all.Logins[ref], logins...)
	slices.SortFunc(merged, bytes.Compare)
	all.Logins[ref] = slices.CompactFunc(merged, bytes.Equal)
}

func (m *Monitor) volumesWithData(jail *state.Jail) (names []string) {
	for _, volume := range jail.Document.Spec.Volumes {
		if volume.HostPath == "" && m.state.Volumes.HasData(volume.Name) {
			names = append(names, volume.Name)
		}
	}

	return names
}

// documentForNode returns a jail's document in the form that its node receives. The image is pinned to its digest, and
// the jail uses the cluster's DNS resolver unless it has its own dnsConfig or uses the host's network.
func (m *Monitor) documentForNode(jail *state.Jail) *apijail.Jail {
	if jail.Assigned != nil {
		return jail.Assigned
	}

	document := jail.Document
	document.Spec = document.Spec.ForAgent()
	document.Spec.Image = jail.Image.Ref

	if jail.Service != "" {
		document.Metadata.Labels = map[string]string{clusterapi.ServiceLabel: jail.Service}
		maps.Copy(document.Metadata.Labels, jail.Document.Metadata.Labels)
	}

	if document.Spec.DNSConfig == nil && !document.Spec.HostNetwork {
		searches := []string{clusterapi.Domain}
		if domain := document.Spec.Network.Domain; domain != "" {
			searches = []string{domain + "." + clusterapi.Domain, clusterapi.Domain}
		}

		document.Spec.DNSConfig = &apijail.DNSConfig{
			Nameservers: []string{clusterapi.DNSAddress(m.state.ServiceCIDR).String()},
			Searches:    searches,
		}
	}

	jail.Assigned = &document

	return jail.Assigned
}
