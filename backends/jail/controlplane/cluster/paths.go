package cluster

import (
	"fmt"
	"slices"
	"strings"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/backends/jail/controlplane/state"
)

// describePaths names all peers, and the cause for the first.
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

// pathProblem returns why the jails or the Ingresses of a node do not reach a replica of a service, or "".
func pathProblem(cluster *state.State, from *state.Node, service *state.Service) string {
	if len(from.Jails)+len(from.Ingresses) == 0 {
		return ""
	}

	return describePaths(slices.DeleteFunc(cluster.BrokenPaths(from), func(path clusterapi.BrokenPath) bool {
		return path.Partial || !runs(cluster.Nodes[path.Node], service.Name())
	}))
}

// CountBrokenPaths returns the number of failed connectivity tests between live nodes. Each direction counts.
func (n Nodes) CountBrokenPaths() (count int) {
	for _, node := range n.state.NodeSummary.Troubled {
		count += len(n.state.BrokenPaths(node))
	}

	return count
}

// checkNetworkMode refuses a change of the setting that would partition a node. stored is nil for a new cluster.
func checkNetworkMode(cluster *state.State, stored *state.Meta) error {
	beginsToEncrypt := cluster.Encrypted && stored != nil && !stored.Encrypted

	for _, name := range state.SortedKeys(cluster.Nodes) {
		node := cluster.Nodes[name]

		if node.Address.Addr().Is6() && !cluster.Encrypted {
			return fmt.Errorf("node %s has an IPv6 address: keep network: wireguard, or first give it an IPv4 one", name)
		}

		// A node from a backup may have made this change already.
		if beginsToEncrypt && node.NoTunnel != "" && !node.Fenced() && !node.Restored {
			return fmt.Errorf("node %s would be partitioned, because %s; keep network: routed until you have restarted its agent",
				name, node.NoTunnel)
		}
	}

	return nil
}
