package scheduler

import (
	"maps"
	"slices"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/backends/jail/controlplane/state"
)

// A host is a node as it will be once the scheduler's decisions so far have been carried out. It stores only the
// differences from the node, because copying all of a node's jails would cost more than placing a jail.
type host struct {
	node *state.Node

	free         clusterapi.Resources
	jailCount    int
	ingressCount int

	added   []*state.Jail
	removed []string // the names in node.Jails that the plan removes
}

func newHost(node *state.Node) host {
	return host{node: node, free: node.Free(), jailCount: len(node.Jails), ingressCount: len(node.Ingresses)}
}

// jail returns the assigned jail with the given name, or nil.
func (h *host) jail(name string) *state.Jail {
	for _, jail := range h.added {
		if jail.Name() == name {
			return jail
		}
	}

	if slices.Contains(h.removed, name) {
		return nil
	}

	return h.node.Jails[name]
}

// jails yields all assigned jails.
func (h *host) jails(yield func(*state.Jail) bool) {
	for name, jail := range h.node.Jails {
		if !slices.Contains(h.removed, name) && !yield(jail) {
			return
		}
	}

	slices.Values(h.added)(yield)
}

func (h *host) assign(jail *state.Jail) {
	h.added = append(h.added, jail)
	h.free = h.free.Minus(jail.Resources)
	h.jailCount++
}

func (h *host) unassign(jail *state.Jail) {
	h.added = slices.DeleteFunc(h.added, func(other *state.Jail) bool { return other.Name() == jail.Name() })
	h.removed = append(h.removed, jail.Name())
	h.free = h.free.Plus(jail.Resources)
	h.jailCount--
}

// without returns a copy of the node h as it would be if jail had been deleted from it.
func without(h host, jail *state.Jail) host {
	h.added = slices.Clone(h.added)
	h.removed = slices.Clone(h.removed)
	h.unassign(jail)

	node := *h.node
	node.Report = new(*node.Report)
	node.Report.Jails = maps.Clone(node.Report.Jails)
	delete(node.Report.Jails, jail.Name())
	h.node = &node

	return h
}
