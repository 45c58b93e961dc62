package scheduler

import (
	"cmp"
	"math"

	"github.com/tlspu/keel/backends/jail/controlplane/state"
)

// A draft is a plan in the making, together with the cluster as it will be after that plan. It
// keeps the changes to itself, so the state stays as it is.
type draft struct {
	cluster *state.State
	plan    Plan

	hosts   map[*state.Node]*host // the nodes that the plan changes
	ranking state.Ranking
	volumes map[string]string // the nodes of the volumes that the plan creates
	groups  map[string]string // and of their groups
	unfit   map[string]bool   // in a Forecast: see Wish
}

func newDraft(cluster *state.State) *draft {
	return &draft{
		cluster: cluster,
		hosts:   map[*state.Node]*host{},
		ranking: cluster.Ranking,
		volumes: map[string]string{},
		groups:  map[string]string{},
	}
}

func (d *draft) add(step Step) {
	d.plan = append(d.plan, step)
}

// host returns a node as it will be after the plan.
func (d *draft) host(node *state.Node) host {
	if changed := d.hosts[node]; changed != nil {
		return *changed
	}

	return newHost(node)
}

// editHost plans a change of the node with a name. It does nothing for the empty name.
func (d *draft) editHost(name string, edit func(*host)) {
	node := d.cluster.Nodes[name]
	if node == nil {
		return
	}

	if len(d.hosts) == 0 {
		d.ranking = d.ranking.Clone()
	}

	changed := d.hosts[node]
	if changed == nil {
		changed = new(newHost(node))
		d.hosts[node] = changed
	}

	freeBefore := changed.free
	edit(changed)
	d.ranking.Move(node, freeBefore, changed.free)
}

// save plans the next generation of a jail. previous is nil for a new one.
func (d *draft) save(action Action, previous, next *state.Jail) {
	d.add(Step{
		Action: action,
		Name:   next.Name(),
		Node:   next.Node,
		Reason: next.Reason,
		Jail:   next,
	})

	if previous != nil {
		d.editHost(previous.Node, func(h *host) { h.unassign(previous) })
	}

	d.editHost(next.Node, func(h *host) { h.assign(next) })

	for volume := range next.BoundVolumes {
		if next.Node != "" && d.cluster.Volumes.Recorded[volume] == "" {
			d.volumes[volume] = next.Node
		}
	}

	for _, volume := range next.Document.Spec.Volumes {
		if next.Node != "" && volume.Group != "" {
			d.groups[volume.Group] = next.Node
		}
	}
}

// explain records why a jail cannot be placed or moved, unless that is known already.
func (d *draft) explain(jail *state.Jail, reason string) {
	if reason != jail.Reason {
		d.add(Step{Action: Explain, Name: jail.Name(), Reason: reason})
	}
}

// homes returns, for each existing volume of a jail and each of their groups, the nodes that have it.
func (d *draft) homes(jail *state.Jail) (homes [][]string) {
	for volume := range jail.BoundVolumes {
		node := d.volumes[volume]
		if node != "" {
			homes = append(homes, []string{node})
		} else if nodes := d.cluster.Volumes.Nodes(volume); len(nodes) > 0 {
			homes = append(homes, nodes)
		}
	}

	for _, volume := range jail.Document.Spec.Volumes {
		if volume.Group == "" {
			continue
		}

		node := cmp.Or(d.groups[volume.Group], d.cluster.Volumes.GroupNode(volume.Group))
		if node != "" {
			homes = append(homes, []string{node})
		}
	}

	return homes
}

// pick returns the best node for a jail, or "" and the reasons why none fits. It prefers nodes with
// fewer siblings, which are the replicas of the same service, then those that rank higher.
func (d *draft) pick(jail *state.Jail, siblings map[string]int) (best string, rejected rejections) {
	return d.pickAmong(d.homes(jail), jail, siblings)
}

// pickAmong is pick for a jail whose volumes are on the nodes in homes.
func (d *draft) pickAmong(
	homes [][]string, jail *state.Jail, siblings map[string]int,
) (best string, rejected rejections) {
	rejected.needs = jail.Needs
	lowest := math.MaxInt

	for node := range d.ranking.All {
		notRequested := jail.Requested != "" && jail.Requested != node.Name
		cost := costOf(node, jail, siblings[node.Name])
		if notRequested || cost >= lowest {
			continue
		}

		reason := cmp.Or(unschedulable(node), d.refusal(node))
		if reason == "" {
			reason = misfit(d.host(node), jail, homes)
		}
		if !rejected.admit(node, reason) {
			continue
		}

		best = node.Name
		lowest = cost
		if lowest == 0 {
			break
		}
	}

	return best, rejected
}

// costOf grows with the siblings on a node. A node that could not start some jail comes after its
// equals, and one that could not start this one after all others.
func costOf(node *state.Node, jail *state.Jail, siblings int) int {
	cost := 2 * siblings

	switch {
	case len(node.Failures) == 0:
		return cost
	case node.Failed(jail):
		return cost + math.MaxInt/2
	default:
		return cost + 1
	}
}
