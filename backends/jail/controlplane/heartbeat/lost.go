package heartbeat

import (
	"fmt"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/controlplane/state"
)

// SetLost marks a dead node as lost, which removes its route and its endpoints. If the node returns, its heartbeats are
// still answered, so that it stops the jails that now run elsewhere. It gets its route back once it has done so.
func (m *Monitor) SetLost(node *state.Node) {
	record := node.NodeRecord
	record.Lost = true
	node.LostInTerm = true

	m.state.UpdateNode(node, record)
	m.network.routes.update(node)
	m.announceLostHosts()
}

// CheckIsolated returns an error as long as any other node may still send traffic to the lost node.
func (m *Monitor) CheckIsolated(lost *state.Node) error {
	term := m.state.Position().Term

	for _, member := range m.members {
		peer := member.node

		switch {
		case peer.Fenced():
		case !peer.Alive():
			return fmt.Errorf("node %s is %s, and may still send traffic to %s: "+
				"wait until it is Alive, or declare it lost too", peer.Name, peer.Status, lost.Name)
		case !m.network.hasRoutesAt(member.networkRevision(term)):
			return fmt.Errorf("node %s has not yet removed its route to %s: see keel get nodes", peer.Name, lost.Name)
		}
	}

	return nil
}

// readmit makes a lost node that has returned Alive again, but only if that is safe. The node must have applied its
// latest assignments, stopped the jails that now run elsewhere, and dropped its own routes to other lost nodes.
func (m *Monitor) readmit(member *member) {
	node := member.node

	hasAssignments := m.state.Reached(node.Report.Synced, node.Changed)
	hasRoutes := m.network.hasRoutesAt(member.networkRevision(m.state.Position().Term))

	if !hasAssignments || !hasRoutes || m.hasSurplusJail(node) {
		return
	}

	record := node.NodeRecord
	record.Lost = false

	m.state.UpdateNode(node, record)
	m.network.routes.update(node)
	m.announceLostHosts()
	m.state.SetStatus(node, clusterapi.Alive)

	m.state.Events.Record("node/"+node.Name, clusterapi.NodeReturned,
		"the node has stopped the jails that run elsewhere, and keeps their volumes")
}

// hasSurplusJail reports whether a node may still run a jail that it has been told to delete.
func (m *Monitor) hasSurplusJail(node *state.Node) bool {
	for name, reported := range node.Report.Jails {
		_, isKeptCopy := node.Serving[name]
		if node.Jails[name] != nil || isKeptCopy {
			continue
		}

		isUnreadable := reported.Status.Phase == jailapi.Unknown && m.state.Jails[name] != nil
		if reported.Generation != 0 || isUnreadable {
			return true
		}
	}

	return false
}
