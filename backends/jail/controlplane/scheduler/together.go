package scheduler

import (
	"math"

	"github.com/tlspu/keel/backends/jail/controlplane/state"
)

// PickForAll returns the best node for jails that must stay together, wherever their volumes are now, or the
// reason why none fits. If only is not empty, no other node is considered.
func PickForAll(cluster *state.State, jails []*state.Jail, only string) (best, reason string) {
	var rejected rejections

	for _, jail := range jails {
		if jail.Needs.Version > rejected.needs.Version {
			rejected.needs = jail.Needs
		}
	}

	lowest := math.MaxInt

	for node := range cluster.Ranking.All {
		if only != "" && only != node.Name {
			continue
		}

		cost := countSiblings(node, jails)
		if cost < lowest && rejected.admit(node, misfitOfAll(node, jails)) {
			best = node.Name
			lowest = cost
		}
	}

	if best == "" {
		return "", rejected.String()
	}

	return best, ""
}

// misfitOfAll returns why a node cannot take all jails, or "".
func misfitOfAll(node *state.Node, jails []*state.Jail) string {
	if reason := unschedulable(node); reason != "" {
		return reason
	}

	return misfitTogether(node, jails)
}

// misfitTogether is misfitOfAll, whether or not the node takes new work.
func misfitTogether(node *state.Node, jails []*state.Jail) string {
	target := newHost(node)

	for _, jail := range jails {
		if jail.Node == node.Name {
			continue
		}

		if reason := misfit(target, jail, nil); reason != "" {
			return reason
		}

		target.assign(jail)
	}

	return ""
}

// countSiblings returns the number of a node's replicas that belong to the services of the jails.
func countSiblings(node *state.Node, jails []*state.Jail) (count int) {
	for _, jail := range jails {
		for _, other := range node.Jails {
			if jail.Service != "" && other.Service == jail.Service {
				count++
			}
		}
	}

	return count
}
