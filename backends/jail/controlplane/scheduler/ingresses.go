package scheduler

import (
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/controlplane/state"
)

func (d *draft) decideIngresses() {
	for _, name := range state.SortedKeys(d.cluster.Ingresses) {
		ingress := d.cluster.Ingresses[name]
		switch {
		case ingress.Deleting:
			d.removeIngress(ingress)
		case ingress.Node == "":
			d.placeIngress(ingress)
		}
	}
}

// removeIngress waits until the node confirms that it no longer serves the Ingress.
func (d *draft) removeIngress(ingress *state.Ingress) {
	if node := d.cluster.Nodes[ingress.Node]; node != nil {
		report := &node.Report.Ingress
		_, served := report.States[ingress.Name()]
		if served || !d.cluster.Reached(report.Synced, ingress.Revision) {
			return
		}
	}

	d.add(Step{Action: ForgetIngress, Name: ingress.Name()})
	d.editHost(ingress.Node, func(h *host) { h.ingressCount-- })
}

// placeIngress prefers the node with the most Ingresses, so that a cluster needs few public
// addresses, and then the one that ranks higher.
func (d *draft) placeIngress(ingress *state.Ingress) {
	rejected := rejections{needs: ingress.Needs}

	var best host
	for node := range d.ranking.All {
		candidate := d.host(node)
		if !rejected.admit(node, ingressMisfit(candidate, &ingress.Document.Spec)) {
			continue
		}

		if best.node == nil || candidate.ingressCount > best.ingressCount {
			best = candidate
		}
	}

	if best.node == nil {
		if reason := rejected.String(); reason != ingress.Reason {
			d.add(Step{Action: ExplainIngress, Name: ingress.Name(), Reason: reason})
		}

		return
	}

	d.add(Step{Action: PlaceIngress, Name: ingress.Name(), Node: best.node.Name})
	d.editHost(best.node.Name, func(h *host) { h.ingressCount++ })
}

// ingressMisfit returns why a node cannot serve an Ingress, or "".
func ingressMisfit(target host, spec *apijail.IngressSpec) string {
	node := target.node
	if spec.Node != "" && spec.Node != node.Name {
		return "not spec.node"
	}

	if reason := unschedulable(node); reason != "" {
		return reason
	}

	switch {
	case spec.TLS.Email != "" && !node.Report.Ingress.ACME:
		return "no ACME settings: set dns-provider and dns-credentials on an agent"
	case target.anyPortTaken(apijail.IngressPorts(), apijail.IngressJail):
		return "host port 80 or 443 in use"
	default:
		return ""
	}
}
