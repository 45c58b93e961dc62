package manager

import (
	"maps"
	"slices"

	apijail "github.com/tlspu/keel/api/jail"
)

// withoutReplacedPorts returns the previous version of a jail without the published ports that an Ingress with access
// rules has replaced, and returns those Ingresses. Visitors could otherwise bypass the rules after a rollback.
func withoutReplacedPorts(previous, current Record, store IngressStore) (_ Record, guards []*apijail.Ingress) {
	if store == nil || current.Spec == nil {
		return previous, nil
	}

	docs, _ := store.OfApplication(current.Spec.Metadata.Application()) // a rollback reports an unreadable store later

	isReplaced := func(port apijail.Port) (replaced bool) {
		if port.Network() != "tcp" || slices.Contains(current.latest().Spec.Spec.Ports, port) {
			return false
		}

		leadsToPort := func(route apijail.Route) bool {
			return route.Backend == apijail.Backend{Service: previous.name(), Port: port.ContainerPort}
		}

		for _, doc := range docs {
			if len(doc.Spec.Access) > 0 && slices.ContainsFunc(doc.Spec.Routes(), leadsToPort) {
				guards = append(guards, doc)
				replaced = true
			}
		}

		return replaced
	}

	if closed := withoutPorts(previous, isReplaced); len(guards) > 0 {
		return closed, guards
	}

	return previous, nil
}

// keepingPortsClosed returns a copy of the rollback that applies [withoutReplacedPorts] to each jail, unless an
// operator has asked for the previous access.
func (r rollback) keepingPortsClosed() rollback {
	if r.options().RestoreAccess {
		return r
	}

	r.release.Changes = maps.Clone(r.release.Changes)

	for name, change := range r.release.Changes {
		if change.Previous == nil {
			continue
		}

		current, _ := r.manager.registry.get(name)
		previous, guards := withoutReplacedPorts(*change.Previous, current.record, r.manager.options.Ingresses)

		change.Previous = &previous
		r.release.Changes[name] = change
		r.guards = append(r.guards, guards...)
	}

	return r
}

// withGuards adds the Ingresses that have replaced a port to the restored ones, because the site would otherwise be
// unreachable. It omits an Ingress whose name or host name a restored one has, and returns the names of all.
func (r rollback) withGuards(restored []*apijail.Ingress) (_ []*apijail.Ingress, names []string) {
	for _, guard := range r.guards {
		takesItsPlace := func(doc *apijail.Ingress) bool {
			return doc.Metadata.Name == guard.Metadata.Name || sharesHost(doc, guard)
		}

		if !slices.ContainsFunc(restored, takesItsPlace) {
			restored = append(restored, guard)
		}

		names = append(names, guard.Metadata.Name)
	}

	return restored, names
}
