package scheduler

import (
	"cmp"
	"slices"

	"github.com/tlspu/keel/backends/jail/controlplane/state"
)

// A Proposal is a Jail or Service that is not stored yet, and for which [Forecast] predicts the nodes.
type Proposal struct {
	ID    string // such as service/web
	Jails []state.JailRecord
	// Unfit is true for the nodes that were asked to check the proposal and refused it.
	Unfit map[string]bool
}

// A Placement lists the nodes on which the jails of a [Proposal] would run, or says why one of the jails fits nowhere.
type Placement struct {
	Nodes []string
	// Obstacle says why one of the jails fits on no node. It is empty if all jails fit.
	Obstacle string
}

// Forecast predicts on which nodes the proposed Jails and Services would run, without changing
// anything. leaving lists the IDs of workloads to treat as already deleted. Jails that can only run
// on a node that is unreachable are left out of the result.
func Forecast(cluster *state.State, proposals []Proposal, leaving []string) []Placement {
	d := newDraft(cluster)

	vacating := slices.Clone(leaving)
	for _, proposal := range proposals {
		vacating = append(vacating, proposal.ID)
	}

	for _, jail := range cluster.Jails {
		if slices.Contains(vacating, "jail/"+jail.Name()) || slices.Contains(vacating, "service/"+jail.Service) {
			d.editHost(jail.Node, func(h *host) { *h = without(*h, jail) })
		}
	}

	placements := make([]Placement, len(proposals))
	for i, proposal := range proposals {
		placements[i] = d.forecast(proposal, slices.Contains(leaving, proposal.ID))
	}

	return placements
}

func (d *draft) forecast(proposal Proposal, isNew bool) (placement Placement) {
	siblings := map[string]int{}
	d.unfit = proposal.Unfit

	for _, record := range proposal.Jails {
		jail := d.cluster.NewJail(record)

		var home *state.Node
		var isTied bool

		if old := d.cluster.Jails[jail.Name()]; old != nil && !isNew {
			home = d.cluster.Nodes[old.Node]
			isTied = home != nil && !jail.Movable() && (old.Service == "" || old.HasData())
		}

		node, obstacle := d.destination(jail, home, isTied, siblings)
		if obstacle != "" {
			placement.Obstacle = jail.Name() + ": " + obstacle
			break
		}

		if node != "" {
			jail.Node = node
			siblings[node]++
			d.save(Place, nil, jail)
		}
	}

	placement.Nodes = state.SortedKeys(siblings)

	return placement
}

// destination predicts the node on which jail would run, or returns why no node fits. It prefers
// home, the jail's current node, which may be nil. If isTied is set, the jail cannot leave home,
// and both results are empty while home is down.
func (d *draft) destination(jail *state.Jail, home *state.Node, isTied bool, siblings map[string]int) (node, obstacle string) {
	if home != nil && home.Alive() {
		obstacle = cmp.Or(d.refusal(home), misfit(d.host(home), jail, d.homes(jail)))
		if obstacle == "" {
			return home.Name, ""
		}

		obstacle = "the jail would not fit its node " + home.Name + ": " + obstacle
	}

	if isTied {
		return "", obstacle
	}

	node, rejected := d.pick(jail, siblings)
	if node == "" {
		return "", rejected.String()
	}

	return node, ""
}

func (d *draft) refusal(node *state.Node) string {
	if d.unfit[node.Name] {
		return "refused"
	}

	return ""
}

// Downtime checks whether the update of a service with one replica has room to start the new replica before the old one
// stops. It returns why no node fits the new replica, or "" if a node does. It also returns "" if the service's updates
// never start an extra replica, as with updateOrder: StopFirst.
func Downtime(cluster *state.State, next state.JailRecord) string {
	service := cluster.Services[next.Service]
	if service == nil || len(service.Replicas) != 1 || !service.Surges(&service.Document.Spec.Template) {
		return ""
	}

	node, rejected := newDraft(cluster).pick(cluster.NewJail(next), map[string]int{})
	if node != "" {
		return ""
	}

	return rejected.String()
}
