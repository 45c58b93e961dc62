package scheduler

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/controlplane/state"
)

// MaxJailsPerNode is the number of addresses for jails in a node's subnet.
const MaxJailsPerNode = 253

const nameTaken = "an unmanaged jail has this name"

// unschedulable returns why no new jail or Ingress may be placed on a node, or "".
func unschedulable(node *state.Node) string {
	switch {
	case !node.Alive():
		return node.Status
	case node.Cordoned:
		return "cordoned"
	default:
		return ""
	}
}

// misfit returns why the node target cannot run jail, such as "insufficient memory", or "" if it
// can. homes lists, for each of the jail's volumes, the nodes that have that volume.
func misfit(target host, jail *state.Jail, homes [][]string) string {
	node := target.node

	for _, nodes := range homes {
		if !slices.Contains(nodes, node.Name) {
			return "its volume is on " + strings.Join(nodes, ", ")
		}
	}

	free := target.free
	older := target.jail(jail.Name())
	if older != nil {
		free = free.Plus(older.Resources)
	}

	switch {
	case !node.Labels.Match(jail.Document.Spec.NodeSelector):
		return "nodeSelector does not match"
	case !AddressFits(node, &jail.Document):
		return "address outside the node's subnet"
	case hasUnmanagedJail(node, jail.Name()):
		return nameTaken
	case !platformFits(node, jail):
		return "wrong platform"
	case !hasImage(node, jail, older):
		return "image not imported"
	case jail.Resources.CPU > free.CPU:
		return "insufficient cpu"
	case jail.Resources.Memory > free.Memory:
		return "insufficient memory"
	case older == nil && max(target.jailCount, len(node.Report.Jails)) >= MaxJailsPerNode:
		return "no free address"
	case target.anyPortTaken(jail.Document.Spec.Ports, jail.Name()):
		return "host port in use"
	default:
		return ""
	}
}

// AddressFits reports whether the jail's fixed address lies in the node's subnet. A jail without a fixed address fits
// every node.
func AddressFits(node *state.Node, jail *apijail.Jail) bool {
	declared := jail.Spec.Network.Address
	if declared == "" {
		return true
	}

	address, _ := netip.ParsePrefix(declared) // documents are validated

	return address.Masked() == node.Subnet
}

func hasUnmanagedJail(node *state.Node, name string) bool {
	reported, exists := node.Report.Jails[name]

	return exists && reported.Generation == 0
}

func platformFits(node *state.Node, jail *state.Jail) bool {
	platform := node.Report.Platform
	if jail.Image.Platform != "" && jail.Image.Platform != platform {
		return false
	}

	needsFreeBSD := len(jail.Document.Spec.Parameters) > 0

	return !needsFreeBSD || !strings.HasPrefix(platform, "linux/")
}

// hasImage reports whether node can pull the image of jail, or already has it. older is the version
// of the jail that is on the node now, or nil.
func hasImage(node *state.Node, jail, older *state.Jail) bool {
	// The older version's image is present even if it has lost its tag, and is therefore no longer
	// reported.
	canBePulled := jail.Image.Local == ""
	inUse := older != nil && older.Image == jail.Image

	return canBePulled || inUse || slices.Contains(node.Report.Images, jail.Image.Local)
}

// anyPortTaken reports whether one of the host ports is in use by an Ingress or a jail, not counting the named jail.
func (h *host) anyPortTaken(ports []apijail.Port, owner string) bool {
	return slices.ContainsFunc(ports, func(port apijail.Port) bool { return h.portTaken(port, owner) })
}

func (h *host) portTaken(port apijail.Port, owner string) bool {
	servesIngresses := h.ingressCount > 0 && owner != apijail.IngressJail
	if servesIngresses && slices.ContainsFunc(apijail.IngressPorts(), port.Conflicts) {
		return true
	}

	for assigned := range h.jails {
		if assigned.Name() != owner && slices.ContainsFunc(assigned.Document.Spec.Ports, port.Conflicts) {
			return true
		}
	}

	for name, reported := range h.node.Report.Jails {
		if name != owner && slices.ContainsFunc(reported.Ports, port.Conflicts) {
			return true
		}
	}

	return false
}

// rejections collects the reasons why nodes cannot run a jail or an Ingress, for the "no node fits" message.
type rejections struct {
	needs  state.Requirement
	counts map[string]int // the number of rejected nodes for each reason
	tooOld []string       // the nodes that would fit if their agent were upgraded
}

// admit reports whether node can take the workload: reason, the caller's objection to the node,
// must be empty, and the node's agent must be new enough. Otherwise it records the cause for the
// "no node fits" message.
func (r *rejections) admit(node *state.Node, reason string) bool {
	switch {
	case reason != "":
		if r.counts == nil {
			r.counts = map[string]int{}
		}

		r.counts[reason]++

		return false
	case !node.Understands(r.needs):
		r.tooOld = append(r.tooOld, node.Name)

		return false
	default:
		return true
	}
}

// String lists each reason with the number of nodes that it applies to, and names up to three nodes whose agents are
// too old.
func (r rejections) String() string {
	const maxNames = 3

	var reasons []string
	for _, reason := range state.SortedKeys(r.counts) {
		reasons = append(reasons, fmt.Sprintf("%s (%d)", reason, r.counts[reason]))
	}

	if len(r.tooOld) > 0 {
		names := slices.Sorted(slices.Values(r.tooOld))
		list := strings.Join(names[:min(len(names), maxNames)], ", ")
		if len(names) > maxNames {
			list += fmt.Sprintf(" and %d more", len(names)-maxNames)
		}

		reasons = append(reasons, r.needs.Unmet(list))
	}

	if len(reasons) == 0 {
		return "no node fits: none has joined"
	}

	return "no node fits: " + strings.Join(reasons, ", ")
}
