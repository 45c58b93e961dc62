package cluster

import (
	"fmt"
	"slices"
	"strings"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/backends/jail/controlplane/state"
)

// describePaths returns a message that names all unreachable peers, and gives the cause for the first peer. It returns
// "" if there are no broken paths.
func describePaths(paths []clusterapi.BrokenPath) string {
	if len(paths) == 0 {
		return ""
	}

	var peers []string
	for _, path := range paths {
		peers = append(peers, path.Node)
	}

	return "cannot reach the jails of " + strings.Join(peers, ", ") + ": " + paths[0].Cause
}

// pathProblem returns why the jails or Ingresses on the given node cannot reach a replica of a service, or "". A path
// that only loses large packets is ignored.
func pathProblem(cluster *state.State, from *state.Node, service *state.Service) string {
	if len(from.Jails)+len(from.Ingresses) == 0 {
		return ""
	}

	return describePaths(slices.DeleteFunc(cluster.BrokenPaths(from), func(path clusterapi.BrokenPath) bool {
		return path.Partial || !runs(cluster.Nodes[path.Node], service.Name())
	}))
}

// CountBrokenPaths returns the number of failed connectivity tests between live nodes. The two directions between a
// pair of nodes are counted separately.
func (n Nodes) CountBrokenPaths() (count int) {
	for _, node := range n.state.NodeSummary.Troubled {
		count += len(n.state.BrokenPaths(node))
	}

	return count
}

// checkNetworkMode returns an error if the configured network mode, routed or wireguard, would cut a node off from the
// cluster. The stored argument is nil for a new cluster.
func checkNetworkMode(cluster *state.State, stored *state.Meta) error {
	beginsToEncrypt := cluster.Encrypted && stored != nil && !stored.Encrypted

	for _, name := range state.SortedKeys(cluster.Nodes) {
		node := cluster.Nodes[name]

		if node.Address.Addr().Is6() && !cluster.Encrypted {
			return fmt.Errorf(
				"node %s has an IPv6 address: keep network: wireguard, or first give the node an IPv4 address", name)
		}

		// Skip nodes whose record comes from a backup, because they may have switched to WireGuard since the backup.
		if beginsToEncrypt && node.NoTunnel != "" && !node.Fenced() && !node.Restored {
			return fmt.Errorf("node %s would be partitioned from the other nodes, because %s; keep network: routed until you have restarted its agent",
				name, node.NoTunnel)
		}
	}

	return nil
}
