package scheduler

import (
	"cmp"

	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/controlplane/state"
)

// maxEvictions keeps a jail that no node can start from touring the cluster.
const maxEvictions = 3

// startFailure returns why the live node of a jail cannot start it, or "". A command that exits is
// no such failure, because it would do so anywhere.
func startFailure(input Input, jail *state.Jail) string {
	age := input.Now - jail.Observed.Since
	node := input.State.Nodes[jail.Node]

	assigned := node != nil && !jail.Deleting && !jail.Waiting && jail.Generation != 0
	if age < input.ErrorTimeout || !assigned {
		return ""
	}

	// What a node says right after its return may be left over from its outage.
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
		return cmp.Or(node.Report.Errors[jail.Name()], node.Report.Problem, "it does not act on its assignments")
	default:
		return ""
	}
}

// relocate takes the next step for a jail that its node cannot start. It reports false if the jail
// has nowhere else to go.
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

// losesNothing reports whether a jail can leave its node: it is a stateless replica, or has never run.
func (d *draft) losesNothing(jail *state.Jail) bool {
	report := d.cluster.Nodes[jail.Node].Report

	if jail.Service == "" {
		reported := report.Jails[jail.Name()]
		neverPulled := reported.Generation == 0 || reported.Status.PullFailed

		return jail.Movable() && neverPulled && !jail.Observed.Ran
	}

	// It would wait for the same choice anywhere, and a recovery may be under way here.
	if report.Jails[jail.Name()].Status.Blocked || d.cluster.Volumes.BlockReasonOf(jail) != "" {
		return false
	}

	// A node that is only slow may be creating the volumes right now.
	answered := d.cluster.Reached(report.Synced, jail.Revision) || report.Problem != ""

	for _, volume := range jail.Document.Spec.Volumes {
		tiedToNode := volume.Shared || volume.Group != "" || volume.HostPath != ""
		if !answered || tiedToNode || d.cluster.Volumes.HasData(volume.Name) {
			return false
		}
	}

	return true
}
