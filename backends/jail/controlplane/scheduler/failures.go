package scheduler

import (
	"cmp"

	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/controlplane/state"
)

// maxEvictions limits how often a jail is moved because its node cannot start it. Without the limit, a jail that no
// node can start would be tried on every node of the cluster.
const maxEvictions = 3

// startFailure returns why a live node cannot start a jail that is assigned to it, or "". A command that starts and
// then exits is not a start failure, because the command would exit on any node.
func startFailure(input Input, jail *state.Jail) string {
	age := input.Now - jail.Observed.Since
	node := input.State.Nodes[jail.Node]

	assigned := node != nil && !jail.Deleting && !jail.Waiting && jail.Generation != 0
	if age < input.ErrorTimeout || !assigned {
		return ""
	}

	// Right after a node has returned, it may still report errors that its outage caused.
	attended := min(age, input.Now-node.Since)
	if !node.Alive() || attended < input.ErrorTimeout || !node.Understands(jail.Needs) {
		return ""
	}

	reported := node.Report.Jails[jail.Name()]
	status := &reported.Status
	mayRun := status.Running || status.Phase == jailapi.Unknown

	switch {
	case reported.Generation == jail.Generation && mayRun:
		return ""
	case reported.Generation == jail.Generation:
		return status.LastError
	case input.State.Reached(node.Report.Synced, jail.Revision):
		return node.Report.Errors[jail.Name()]
	case attended >= input.MaxWithdrawal:
		return cmp.Or(node.Report.Errors[jail.Name()], node.Report.Problem,
			"the node's agent does not act on its assignments")
	default:
		return ""
	}
}

// relocate plans to move a jail off a node that cannot start it. This takes two runs of the
// scheduler: the first marks the node as one to avoid, and the second unassigns the jail. It
// returns false if the jail cannot be moved or no other node is suitable.
func (d *draft) relocate(jail *state.Jail, cause string, siblings map[string]int) (hasAlternative bool) {
	if !d.cluster.Nodes[jail.Node].Failed(jail) {
		d.add(Step{
			Action: Shun,
			Name:   jail.Name(),
			Node:   jail.Node,
			Reason: cause,
			Jail:   jail,
		})

		return true
	}

	if jail.Evictions >= maxEvictions || !d.losesNothing(jail) {
		return false
	}

	other, _ := d.pickAmong(nil, jail, siblings)
	if other == "" || d.cluster.Nodes[other].Failed(jail) {
		return false
	}

	d.add(Step{Action: Evict, Name: jail.Name(), Reason: cause})

	return true
}

// losesNothing reports whether a jail can leave its node without losing data. That is true for a replica whose volumes,
// if any, have not been created yet, and for a standalone jail that is not tied to its node and has never run.
func (d *draft) losesNothing(jail *state.Jail) bool {
	report := d.cluster.Nodes[jail.Node].Report

	if jail.Service == "" {
		reported := report.Jails[jail.Name()]
		neverPulled := reported.Generation == 0 || reported.Status.PullFailed

		return jail.Movable() && neverPulled && !jail.Observed.Ran
	}

	// A replica with a blocked volume would wait for the same decision by an operator on any node. Also, a recovery may
	// be under way on this node.
	if report.Jails[jail.Name()].Status.Blocked || d.cluster.Volumes.BlockReasonOf(jail) != "" {
		return false
	}

	// If the node has not responded to the assignment, it may just be slow, and be creating the volumes right now.
	answered := d.cluster.Reached(report.Synced, jail.Revision) || report.Problem != ""

	for _, volume := range jail.Document.Spec.Volumes {
		tiedToNode := volume.Shared || volume.Group != "" || volume.HostPath != ""
		if !answered || tiedToNode || d.cluster.Volumes.HasData(volume.Name) {
			return false
		}
	}

	return true
}
