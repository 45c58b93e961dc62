package scheduler

import (
	"cmp"
	"math"

	"github.com/tlspu/keel/backends/jail/controlplane/state"
)

// A draft collects the scheduler's decisions during one run, and tracks their effects, such as the
// capacity left on each node. It never modifies the cluster's real state.
type draft struct {
	cluster *state.State
	plan    Plan

	hosts   map[*state.Node]*host // the nodes that the plan changes
	ranking state.Ranking
	volumes map[string]string // the node of each volume that the plan creates
	groups  map[string]string // the node of each volume group that the plan places
	unfit   map[string]bool   // only set by Forecast; see Proposal.Unfit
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

// host returns a node as it will be once the scheduler's decisions so far have been carried out.
func (d *draft) host(node *state.Node) host {
	if changed := d.hosts[node]; changed != nil {
		return *changed
	}

	return newHost(node)
}

// editHost applies a change to the planned state of the named node, and updates the order of the nodes by free
// capacity. It does nothing if there is no such node, as for the empty node name of a pending jail.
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

// save plans to store a new version of a jail, and accounts for its resources and volumes. For a new jail, the previous
// version is nil.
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

// explain plans to record why a jail cannot be placed or moved, unless the same reason is already recorded.
func (d *draft) explain(jail *state.Jail, reason string) {
	if reason != jail.Reason {
		d.add(Step{Action: Explain, Name: jail.Name(), Reason: reason})
	}
}

// homes returns where a jail may run, given the location of its data. The result has a list of
// nodes for each volume, or group of volumes, that already has a location. The jail's node must be
// in every list.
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

// pick returns the best node for a jail, or "" and the reasons why no node fits. The siblings map holds the number of
// replicas of the same service on each node. The best node has the fewest such replicas. Ties go to the node with the
// most free capacity.
func (d *draft) pick(jail *state.Jail, siblings map[string]int) (best string, rejected rejections) {
	return d.pickAmong(d.homes(jail), jail, siblings)
}

// pickAmong returns the best node for jail, or "" and the reasons why no node fits. The node must
// be in every list in homes, which says where the jail's volumes are and may be nil. siblings
// counts the replicas of the same service on each node.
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

// costOf rates a node for a jail; lower is better. The cost grows with the number of replicas of the same service on
// the node. A node that recently failed to start another workload loses a tie. A node that recently failed to start
// this workload ranks behind all other nodes.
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
