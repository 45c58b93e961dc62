package cluster

import (
	"fmt"
	"strings"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/controlplane/state"
	"github.com/tlspu/keel/core/report"
)

// Approve lets a node that awaits approval accept workloads from this control plane again. A node awaits approval if it
// has seen changes that this store lacks, for example after a restore. Approve does not check for changed images; see
// [Nodes.CheckImages].
func (n Nodes) Approve(name string) (changed bool, err error) {
	node, err := n.find(name)
	if err != nil || node.Alive() {
		return false, err
	}

	if err := n.checkApproval(node); err != nil {
		return false, err
	}

	for _, jail := range state.SortedKeys(node.Jails) {
		if next := n.afterApproval(node.Jails[jail]); next != node.Jails[jail] {
			n.state.SaveJail(next)
		}
	}

	return n.edit(name, func(record *state.NodeRecord) {
		record.Approved = node.Seen
	})
}

func (n Nodes) checkApproval(node *state.Node) error {
	switch {
	case state.EraOf(node.Seen) > state.EraOf(n.state.Position()):
		return jailapi.Conflict.Errorf("node %s follows a control plane that was restored later: stop this control "+
			"plane; to return to its state instead, run keel cluster export here and import that file", node.Name)
	case node.Status != clusterapi.AwaitingApproval:
		return jailapi.Conflict.Errorf("node %s is %s: wait for its heartbeat", node.Name, node.Status)
	case node.Report.Encrypted && !n.state.Encrypted:
		return jailapi.Conflict.Errorf("node %s would stop encrypting its traffic: "+
			"first restart the control plane with network: wireguard", node.Name)
	default:
		// During a split brain, the approved node could stop the jail that has the right copy of a volume, or send its
		// clients to the wrong copy.
		return checkNoSplitBrain(n.state, state.SortedKeys(n.state.Volumes.Recorded)...)
	}
}

// afterApproval returns the definition that jail gets when an operator approves its node after a restore of the control
// plane. That is normally jail itself. But a replica may have been updated since the backup, and must not return to a
// version that its Service has left, such as from postgres:17 to postgres:16.
func (n Nodes) afterApproval(jail *state.Jail) *state.Jail {
	service := n.state.Services[jail.Service]
	if service == nil || jail.Deleting {
		return jail
	}

	reported := n.state.Nodes[jail.Node].Report.Jails[jail.Name()]

	// A replica without data that no longer runs as stored must start again anyway, so it need not wait for its turn.
	isSuperseded := jail.Template != service.Template && service.Rollout.State != clusterapi.Halted
	mustRestart := reported.Generation != jail.Generation

	next := n.state.MonitoredReplica(service, jail.Index)

	switch {
	case jail.HasData() && jail.Image != service.Image && reported.Image == service.Image.Ref:
		next = service.Replica(jail.Index)
	case jail.HasData() || next.HasData() || !isSuperseded || !mustRestart:
		return jail
	}

	next.Node = jail.Node

	return next
}

// CheckImages returns an error if approving a node would start a different image on existing data. The restored store
// may predate an upgrade, and an old version of a program can damage the data that a newer version has written.
func (n Nodes) CheckImages(name string) error {
	node := n.state.Nodes[name]
	if node == nil || node.Status != clusterapi.AwaitingApproval {
		return nil
	}

	var changes []string

	for _, jailName := range state.SortedKeys(node.Jails) {
		jail := n.afterApproval(node.Jails[jailName])
		running := node.Report.Jails[jailName].Image

		if running != "" && running != jail.Image.Ref && !jail.Deleting {
			changes = append(changes, fmt.Sprintf("jail %s would go from %s to %s", jailName, running, jail.Image.Ref))
		}
	}

	if len(changes) == 0 {
		return nil
	}

	return jailapi.Conflict.Errorf("%s, on the same data, which an older version could damage: "+
		"apply your current documents first, or approve node %s with --allow-image-change",
		report.ShortDigests(strings.Join(changes, ", and ")), name)
}
