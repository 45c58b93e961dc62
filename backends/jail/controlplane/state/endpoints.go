package state

import (
	"net/netip"
	"slices"
	"strings"

	"github.com/tlspu/keel/api/clusterapi"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
)

// Endpoints returns the description of a service that is sent to the nodes: its virtual IP, its ports and the addresses
// of its replicas. If no replica is ready, it uses the replicas that were ready once and are not known to have failed.
func (s *State) Endpoints(service *Service) clusterapi.Endpoints {
	endpoints := clusterapi.Endpoints{
		VIP:      netip.AddrPortFrom(service.VIP, uint16(service.Document.Spec.MainPort())),
		Replicas: s.ReadyEndpoints(service),
		Kernel:   service.Document.Spec.DataPath == apijail.Kernel,

		OtherPorts: service.otherPorts(),
		Addresses:  s.replicaAddresses(service),
		Aliases:    aliasesOf(service.Document.Spec.Template.Network),
		Access:     service.Document.Access(),
	}

	if len(endpoints.Replicas) < len(service.Replicas) || len(s.copies) > 0 {
		endpoints.Standby = s.standbyEndpoints(service)
	}

	if len(endpoints.Replicas) == 0 {
		endpoints.Replicas = endpoints.Standby
		endpoints.Standby = nil
	}

	return endpoints
}

// endpoint returns ip together with the port on which replica accepts the connections to the
// service's first TCP port. If an update changes that port, a replica that is not updated yet keeps
// the old one.
func (s *Service) endpoint(replica *Jail, ip netip.Addr) netip.AddrPort {
	port := s.Port

	for i := range s.Revisions {
		if replica.Template != s.Template && replica.Template == s.Revisions[i].ID {
			port = s.Revisions[i].Port
		}
	}

	return netip.AddrPortFrom(ip, uint16(s.targetPort(port)))
}

// targetPort returns the port on which the replicas of one revision of the service listen. That is
// ofRevision, the port stored with the revision, unless it or the currently declared port is 0. The
// declared port is used then.
func (r *ServiceRecord) targetPort(ofRevision int) int {
	// A service can gain its first port or lose its last one without a new revision.
	declared := r.Document.Spec.MainPort()
	if declared == 0 || ofRevision == 0 {
		return declared
	}

	return ofRevision
}

func (s *Service) otherPorts() (others []clusterapi.Port) {
	spec := &s.Document.Spec

	for _, port := range spec.Ports {
		if port.IsUDP() || port.Port != spec.MainPort() {
			others = append(others, clusterapi.Port{Number: uint16(port.Port), UDP: port.IsUDP()})
		}
	}

	return others
}

func aliasesOf(network apijail.Network) (names []string) {
	for _, alias := range network.Aliases {
		names = append(names, strings.ToLower(alias)+"."+network.Domain)
	}

	return names
}

// replicaAddresses returns the addresses of a service's replicas, by index. It includes replicas that are not ready,
// because replicas may have to reach each other before they can become ready.
func (s *State) replicaAddresses(service *Service) []netip.Addr {
	byIndex := make(map[int]netip.Addr, len(service.Replicas))
	for index, replica := range service.Replicas {
		byIndex[index] = s.addressOfJail(replica)
	}

	return clusterapi.AddressList(byIndex)
}

// addressOfJail returns the last known address of a jail on its node, or the zero value.
func (s *State) addressOfJail(jail *Jail) netip.Addr {
	node := s.Nodes[jail.Node]
	if node == nil || node.Fenced() || jail.Deleting {
		return netip.Addr{}
	}

	reported := node.Report.Jails[jail.Name()]
	if address, valid := node.addressOf(&reported); valid && reported.Generation != 0 {
		return address
	}

	return node.Serving[jail.Name()]
}

// NamedJails returns the endpoints of the standalone jails that have network aliases, so that nodes can resolve those
// aliases. The keys have the form jail/NAME.
func (s *State) NamedJails() map[string]clusterapi.Endpoints {
	named := map[string]clusterapi.Endpoints{}

	for name, jail := range s.Standalone {
		if network := jail.Document.Spec.Network; len(network.Aliases) > 0 {
			named["jail/"+name] = clusterapi.Endpoints{
				Addresses: clusterapi.AddressList(map[int]netip.Addr{0: s.addressOfJail(jail)}),
				Aliases:   aliasesOf(network),
			}
		}
	}

	return named
}

// ReadyEndpoints returns the sorted addresses of the replicas that are known to be ready. It omits the replicas whose
// traffic has been stopped because they are about to be replaced or deleted.
func (s *State) ReadyEndpoints(service *Service) (addresses []netip.AddrPort) {
	for _, replica := range service.Replicas {
		node := s.Nodes[replica.Node]
		if node == nil || replica.Withdrawn != 0 {
			continue
		}

		reported := node.Report.Jails[replica.Name()]
		if !isReadyEndpoint(node, replica, &reported) {
			continue
		}

		if address, valid := node.addressOf(&reported); valid {
			addresses = append(addresses, service.endpoint(replica, address))
		}
	}

	slices.SortFunc(addresses, netip.AddrPort.Compare)

	return addresses
}

func isReadyEndpoint(node *Node, replica *Jail, reported *clusterapi.JailState) bool {
	// A node that awaits approval gets no assignments and cannot update its jails, so accept any generation.
	if node.Status == clusterapi.AwaitingApproval {
		return reported.Generation != 0 && reported.Status.Ready
	}

	return node.Alive() && !replica.Deleting && reported.Generation == replica.Generation && reported.Status.Ready
}

// standbyEndpoints returns the addresses of replicas that were ready once and are not known to have failed. These are
// replicas on unreachable nodes, replicas that are about to be replaced, and the old jails of moved replicas, which run
// until the new jail is ready.
func (s *State) standbyEndpoints(service *Service) (addresses []netip.AddrPort) {
	add := func(node *Node, replica *Jail) {
		if address := node.Serving[replica.Name()]; address.IsValid() && node.mayServe(replica.Name()) {
			addresses = append(addresses, service.endpoint(replica, address))
		}
	}

	for _, replica := range service.Replicas {
		if replica.Deleting {
			continue
		}

		for _, node := range s.Copies(replica) {
			add(node, replica)
		}

		node := s.Nodes[replica.Node]
		leaving := replica.Withdrawn != 0 && !service.Declares(replica.Index)
		if node == nil || leaving || !node.Serving[replica.Name()].IsValid() {
			continue
		}

		reported := node.Report.Jails[replica.Name()]
		if replica.Withdrawn != 0 || !isReadyEndpoint(node, replica, &reported) {
			add(node, replica)
		}
	}

	slices.SortFunc(addresses, netip.AddrPort.Compare)

	return addresses
}

// MayServe reports whether a replica may be answering requests: it has been ready, and is not known
// to have failed since. For a replica that was moved, the instance that still runs on its former
// node counts too.
func (s *State) MayServe(replica *Jail) bool {
	if replica.Deleting {
		return false
	}

	serves := func(node *Node) bool {
		return node != nil && node.Serving[replica.Name()].IsValid() && node.mayServe(replica.Name())
	}

	return s.Ready(replica) || serves(s.Nodes[replica.Node]) || slices.ContainsFunc(s.Copies(replica), serves)
}

// mayServe reports whether proxies should still try the named jail. It is false if the node is revoked or declared
// lost, or if the node reports that the jail does not work. The last report of an unreachable node is ignored, because
// its jails may have recovered since.
func (n *Node) mayServe(name string) bool {
	switch {
	case n.Fenced():
		return false
	case n.Status == clusterapi.Dead, n.Status == clusterapi.Unknown:
		return true
	}

	status := n.Report.Jails[name].Status

	return status.Ready || status.Stale || status.Phase == jailapi.Unknown
}

// Propagated reports whether all live nodes use the current endpoints of a service.
func (s *State) Propagated(service *Service) bool {
	published := &service.Published

	return s.NodeSummary.OldestNetwork >= published.Revision && published.Endpoints.Equal(s.Endpoints(service))
}
