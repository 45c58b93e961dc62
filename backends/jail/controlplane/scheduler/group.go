package scheduler

import (
	"cmp"
	"math"

	"github.com/tlspu/keel/backends/jail/controlplane/state"
)

// A Group is a set of jails that must run on the same node because they share volumes. The jails can only move
// together.
type Group struct {
	Jails     []*state.Jail
	Requested string // if set, only this node is considered

	source   *state.Node              // the node that the jails are leaving; may be nil
	obstacle func(*state.Node) string // an additional check: why a node is unsuitable, or ""; may be nil
}

// Pick returns the best node for all jails of the group, or the reason why no node fits. It ignores where the volumes
// currently are.
func (g Group) Pick(cluster *state.State) (best, reason string) {
	var rejected rejections

	fewest := math.MaxInt

	for node := range cluster.Ranking.All {
		notRequested := g.Requested != "" && node.Name != g.Requested
		if node == g.source || notRequested {
			continue
		}

		obstacle := g.misfit(node)
		if obstacle != "" && g.Requested != "" {
			return "", "node " + g.Requested + " does not fit: " + obstacle
		}

		siblings := countSiblings(node, g.Jails)
		if rejected.admit(node, obstacle) && siblings < fewest {
			best = node.Name
			fewest = siblings
		}
	}

	switch {
	case best != "":
		return best, ""
	case len(rejected.counts) == 0:
		return "", "there is no other node"
	default:
		return "", rejected.String()
	}
}

func (g Group) misfit(node *state.Node) string {
	reason := unschedulable(node)
	if reason == "" && g.obstacle != nil {
		reason = g.obstacle(node)
	}

	return cmp.Or(reason, jailsMisfit(node, g.Jails))
}

// jailsMisfit returns why a node cannot run all of the jails at once, or "".
func jailsMisfit(node *state.Node, jails []*state.Jail) string {
	target := newHost(node)

	for _, jail := range jails {
		if jail.Node == node.Name {
			continue
		}

		if !node.Understands(jail.Needs) {
			return "its agent is too old"
		}

		if reason := misfit(target, jail, nil); reason != "" {
			return reason
		}

		target.assign(jail)
	}

	return ""
}

// countSiblings returns how many replicas on a node belong to the same services as the given jails.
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
