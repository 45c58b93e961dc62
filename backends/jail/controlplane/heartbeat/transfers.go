package heartbeat

import (
	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/backends/jail/controlplane/state"
)

// addTransfers tells a node what to do for each volume that is being moved to or from it, such as sending or receiving
// the data. It also removes the jails that must stop for a move from the node's assignments.
func (m *Monitor) addTransfers(all *clusterapi.Assignments, node *state.Node) {
	for _, move := range m.state.Moves {
		if move.From != node.Name && move.To != node.Name {
			continue
		}

		for name, jail := range node.Jails {
			if move.Suspends(jail) {
				delete(all.Jails, name)
			}
		}

		step := move.StepOf(node.Name)
		if step == "" {
			continue
		}

		transfer := clusterapi.Transfer{Step: step, Volumes: move.Volumes, Epoch: move.Epoch, DiscardSnapshots: move.DiscardSnapshots}

		switch step {
		case clusterapi.Send, clusterapi.Finish:
			transfer.Peer = m.peer(move.To, move.ToKey)
		case clusterapi.Receive:
			transfer.Peer = m.peer(move.From, move.FromKey)
			m.announceJails(all, &transfer, node, move)
		}

		if all.Transfers == nil {
			all.Transfers = map[string]clusterapi.Transfer{}
		}

		all.Transfers[move.ID] = transfer
	}
}

func (m *Monitor) peer(name, key string) clusterapi.Peer {
	peer := clusterapi.Peer{Name: name, Key: key}
	if node := m.state.Nodes[name]; node != nil {
		peer.Address = node.Address
	}

	return peer
}

// announceJails tells the target of a move which jails it will get, so that it can check them and pull their images
// before they stop on the source.
func (m *Monitor) announceJails(
	all *clusterapi.Assignments, transfer *clusterapi.Transfer, target *state.Node, move *state.Move,
) {
	for _, name := range state.SortedKeys(move.Jails) {
		jail := m.state.Jails[name]
		if jail == nil || !target.Understands(jail.Needs) {
			continue // the move is about to fail
		}

		transfer.Jails = append(transfer.Jails, m.documentForNode(jail).Redacted())

		if jail.Image.Local == "" {
			m.addPull(all, target, jail.Image.Ref, &jail.Document.Spec)
		}
	}
}
