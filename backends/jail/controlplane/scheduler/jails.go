package scheduler

import (
	"slices"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/controlplane/state"
)

func (d *draft) decideStandaloneJails(input Input) {
	var names []string
	for name, jail := range d.cluster.Standalone {
		moving := jail.Node == "" || evicting(d.cluster, jail) || stranded(d.cluster, jail)
		hasNextStep := jail.Deleting || moving || d.canRelease(jail)

		if hasNextStep || startFailure(input, jail) != "" {
			names = append(names, name)
		}
	}

	slices.Sort(names)

	for _, name := range names {
		jail := d.cluster.Standalone[name]
		if jail.Deleting {
			d.remove(jail)
			continue
		}

		if d.canRelease(jail) {
			d.add(Step{Action: Release, Name: name})
			continue
		}

		cause := startFailure(input, jail)
		if cause != "" && !evicting(d.cluster, jail) && !stranded(d.cluster, jail) {
			d.relocate(jail, cause, nil)
			continue
		}

		node, rejected := d.pick(jail, nil)
		if node != "" {
			d.move(jail, node)
		} else {
			d.explain(jail, rejected.String())
		}
	}
}

// canRelease reports whether a jail is waiting for dependencies that are now met.
func (d *draft) canRelease(jail *state.Jail) bool {
	return jail.Waiting && d.cluster.Awaited(&jail.Document.Spec) == ""
}

// evicting reports whether a jail should be moved because its node is being drained.
func evicting(cluster *state.State, jail *state.Jail) bool {
	node := cluster.Nodes[jail.Node]

	// A jail that waits for its dependencies is not moved. Its previous version may still be running, and the new node
	// could not start a replacement yet.
	return node != nil && node.Draining && node.Alive() && jail.Movable() && !jail.Waiting
}

// stranded reports whether a standalone jail should be moved because its node was declared lost.
func stranded(cluster *state.State, jail *state.Jail) bool {
	node := cluster.Nodes[jail.Node]

	return node != nil && node.Lost && jail.Movable()
}

// move plans to place a jail on another node, and returns the version of the jail that will be stored.
func (d *draft) move(jail *state.Jail, node string) *state.Jail {
	next := jail.Next()
	next.Node = node
	next.Reason = ""
	d.save(Place, jail, next)

	return next
}

// remove adds the step that starts or completes the deletion of a jail. It returns the jail as it will be after the
// plan, or nil if the jail's record will be deleted.
func (d *draft) remove(jail *state.Jail) *state.Jail {
	if d.canForget(jail) {
		d.add(Step{Action: Forget, Name: jail.Name()})
		d.editHost(jail.Node, func(h *host) { h.unassign(jail) })

		return nil
	}

	if jail.Deleting {
		return jail
	}

	// The jail's resources remain reserved until the node has deleted the jail.
	d.add(Step{Action: Stop, Name: jail.Name()})
	stopping := jail.Next()
	stopping.Deleting = true

	return stopping
}

// canForget reports whether a jail that is being deleted can be removed from the control plane's
// store. That is the case once its node has confirmed the deletion, or if no confirmation is
// needed, for example because the node is lost.
func (d *draft) canForget(jail *state.Jail) bool {
	node := d.cluster.Nodes[jail.Node]
	if node == nil || node.Lost {
		return true
	}

	// A service does not wait for a dead node, because the node deletes unassigned replicas when it returns.
	if jail.Service != "" && node.Status == clusterapi.Dead {
		return true
	}

	reported := node.Report.Jails[jail.Name()]
	unreadable := reported.Status.Phase == jailapi.Unknown
	toldToDelete := jail.Deleting && d.cluster.Reached(node.Report.Synced, jail.Revision)

	return toldToDelete && reported.Generation == 0 && !unreadable
}

// UnapprovedNodeOf returns the node that already runs the jail, among the nodes that await an
// operator's approval after a restore of the control plane, or "". It finds the right node when an
// operator applies a jail again that was missing from the backup.
func UnapprovedNodeOf(cluster *state.State, jail *state.Jail) string {
	return newDraft(cluster).unapprovedNodeOf(jail)
}

func (d *draft) unapprovedNodeOf(jail *state.Jail) (name string) {
	for _, node := range d.cluster.NodeSummary.AwaitingApproval {
		allowed := jail.Requested == "" || jail.Requested == node.Name
		if !allowed || !mayAdopt(node, jail.Needs) || node.Report.Jails[jail.Name()].Generation == 0 {
			continue
		}

		if misfit(d.host(node), jail, d.homes(jail)) == "" {
			name = max(name, node.Name)
		}
	}

	return name
}

// mayAdopt reports whether to believe a node that says, after a restore of the control plane, that
// it already runs a workload. The node must be known from the backup, must not be cordoned, and its
// agent must meet needs.
func mayAdopt(node *state.Node, needs state.Requirement) bool {
	// Restored is only set until the node is first Alive again. Without that condition, a
	// compromised node could pretend to await approval, claim to run any workload, and receive that
	// workload's Secrets.
	return node.Restored && !node.Cordoned && node.Understands(needs)
}
