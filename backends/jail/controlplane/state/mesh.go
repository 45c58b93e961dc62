package state

import (
	"net/netip"
	"strings"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/api/document"
	"github.com/tlspu/keel/api/jailapi"
)

// CheckHost returns an error if a host may not join as the requested node, because of its address, its networks or its
// WireGuard key.
func (s *State) CheckHost(request clusterapi.JoinRequest) error {
	if err := s.CheckNodeAddress(request.Address); err != nil {
		return err
	}

	if err := s.CheckNetwork(request.NodeInfo); err != nil {
		return err
	}

	hasKey := request.TunnelKey != ""
	if (s.Encrypted || hasKey) && !request.TunnelKey.IsValid() {
		return jailapi.Invalid.Errorf("the node has no valid WireGuard key: %s", newKeyRemedy)
	}

	for _, node := range s.Nodes {
		isOther := node.Name != request.Name

		// A revoked node may not reuse its own key either, because that key may have leaked.
		if hasKey && node.TunnelKey == request.TunnelKey && (isOther || node.Revoked) {
			return jailapi.Conflict.Errorf("node %s has already used this WireGuard key: %s", node.Name, newKeyRemedy)
		}

		isElsewhere := node.Status != clusterapi.Dead && node.Address.Addr() != request.Address.Addr()
		if hasKey && node.TunnelKey == request.TunnelKey && isElsewhere {
			return jailapi.Conflict.Errorf("this host has a copy of the keys of node %s, which is active at %s: "+
				"empty this host's state directory, and join with another --node-id", node.Name, node.Address.Addr())
		}

		if isOther && node.Status != clusterapi.Dead && SameHost(node.Address, request.Address) {
			return AddressTaken(request.Address, node.Name)
		}
	}

	return nil
}

const newKeyRemedy = "delete cluster-credentials.json in the state directory, and join again"

// CheckNetwork returns an error if a host cannot be part of the cluster's network: the cluster needs WireGuard and the
// host cannot run it, or one of the host's routes overlaps the cluster's ranges.
func (r Ranges) CheckNetwork(host clusterapi.NodeInfo) error {
	if r.Encrypted && host.NoTunnel != "" {
		return jailapi.Invalid.Errorf("the cluster's network is encrypted, but %s", host.NoTunnel)
	}

	for _, network := range host.Networks {
		if network.Overlaps(r.ClusterCIDR) || network.Overlaps(r.ServiceCIDR) {
			return jailapi.Conflict.Errorf("the host's route to %s overlaps cluster-cidr %s or service-cidr %s: "+
				"narrow that route, or create the cluster with other ranges", network, r.ClusterCIDR, r.ServiceCIDR)
		}
	}

	return nil
}

// SameHost reports whether two node addresses have the same IP address, so that the nodes would get each other's
// traffic. Loopback addresses are exempt, because simulated nodes may share one.
func SameHost(a, b netip.AddrPort) bool { return a.Addr() == b.Addr() && !a.Addr().IsLoopback() }

// AddressTaken returns the error for a node that claims the address of another node. The holder argument names that
// other node.
func AddressTaken(address netip.AddrPort, holder string) error {
	return jailapi.Conflict.Errorf("the address %s belongs to node %s: correct advertise-addr, or wait until that node is Dead",
		address.Addr(), holder)
}

// BrokenPaths returns the failed connectivity tests from a live node to other live nodes. Tests to simulated nodes are
// left out, because those nodes never answer.
func (s *State) BrokenPaths(node *Node) (paths []clusterapi.BrokenPath) {
	if !node.Alive() {
		return nil
	}

	reported := node.Report.BrokenPaths

	for _, path := range reported[:min(len(reported), clusterapi.MaxPaths)] {
		peer := s.subnets[path.Subnet]
		if peer == nil || !peer.Alive() || strings.HasPrefix(peer.Report.Platform, "memory/") {
			continue
		}

		path.Node = peer.Name
		path.Cause = document.Cut(path.Cause, maxMessage)
		paths = append(paths, path)
	}

	return paths
}
