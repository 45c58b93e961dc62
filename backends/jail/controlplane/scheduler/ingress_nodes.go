package scheduler

import (
	"slices"
	"strings"
	"time"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/controlplane/state"
)

// spreadIngress assigns an Ingress to all nodes that match its nodeSelector, and chooses the node that orders the
// certificate. Cordoned and unreachable nodes are included, because DNS points at them.
func (d *draft) spreadIngress(ingress *state.Ingress) {
	selected := SelectedNodes(d.cluster, &ingress.Document.Spec)
	step := Step{Action: PlaceIngress, Name: ingress.Name()}

	if len(selected) > 0 {
		step.Node = slices.MaxFunc(selected, func(a, b *state.Node) int {
			return fitnessToOrder(a, ingress, d.cluster.Now) - fitnessToOrder(b, ingress, d.cluster.Now)
		}).Name
	}

	for _, node := range selected {
		if node.Name != step.Node {
			step.Others = append(step.Others, node.Name)
		}
	}

	switch {
	case step.Node != ingress.Node || !slices.Equal(step.Others, ingress.Others):
		d.add(step)

		for _, node := range selected {
			d.editHost(node.Name, func(h *host) { h.ingressCount++ })
		}
	case step.Node == "" && ingress.Reason != NoSelectedNode:
		d.add(Step{Action: ExplainIngress, Name: ingress.Name(), Reason: NoSelectedNode})
	case ingress.Waiting && allListen(selected, ingress):
		d.add(Step{Action: ReleaseIngress, Name: ingress.Name()})
	}
}

// NoSelectedNode is the reason that an Ingress shows if no node matches its nodeSelector.
const NoSelectedNode = "no node has the labels of nodeSelector: set them with keel cluster label"

// SelectedNodes returns the nodes that match the nodeSelector of an Ingress, sorted by name. Revoked and lost nodes are
// left out.
func SelectedNodes(cluster *state.State, spec *apijail.IngressSpec) (selected []*state.Node) {
	for _, node := range cluster.Nodes {
		if !node.Fenced() && node.Labels.Match(spec.NodeSelector) {
			selected = append(selected, node)
		}
	}

	slices.SortFunc(selected, func(a, b *state.Node) int { return strings.Compare(a.Name, b.Name) })

	return selected
}

// orderTimeout is how long a node remains responsible for ordering a certificate although its orders fail. Another node
// does not take over at once, because the cause may affect all nodes.
const orderTimeout = time.Hour

// fitnessToOrder rates how well a node is suited to request the ACME certificate of an Ingress;
// higher is better. What matters most is that the node is alive.
func fitnessToOrder(node *state.Node, ingress *state.Ingress, now time.Duration) (fitness int) {
	reported := node.Report.Ingress.States[ingress.Name()]
	orderTimedOut := reported.OrderFailed && now-ingress.Since > orderTimeout
	works := !reported.Failed && !orderTimedOut
	hasCertificate := !reported.Expires.IsZero()

	for _, quality := range []bool{node.Alive(), node.Report.Ingress.ACME, works, node.Name == ingress.Node, hasCertificate} {
		fitness *= 2
		if quality {
			fitness++
		}
	}

	return fitness
}

// allListen reports whether nginx serves the current generation of the Ingress on all nodes, so that the CA may send
// its challenge to any of them. Nodes that are not alive, or on which nginx has failed, are not waited for.
func allListen(nodes []*state.Node, ingress *state.Ingress) bool {
	return !slices.ContainsFunc(nodes, func(node *state.Node) bool {
		reported := node.Report.Ingress.States[ingress.Name()]
		hasTried := reported.Generation == ingress.Generation && (reported.Listening || reported.Failed)

		return node.Alive() && !hasTried
	})
}
