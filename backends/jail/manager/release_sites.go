package manager

import (
	"context"
	"fmt"
	"maps"
	"slices"

	apijail "github.com/tlspu/keel/api/jail"
)

// visitTimeoutSeconds is how long a jail may take to answer a request that imitates a visitor.
const visitTimeoutSeconds = 5

// A visitor sends the request of spec.update.httpGet to the sites of an application, which are the jails behind its
// Ingresses. A site also shows the faults of the jails behind it, such as an application behind its own nginx.
type visitor struct {
	registry *registry
	prober   *prober
}

func (m *Manager) visitor() visitor { return visitor{registry: m.registry, prober: m.workers.prober} }

// visit returns an error if the named jail is a site, and does not answer. A jail that an operator has stopped or
// deleted need not answer.
func (v visitor) visit(ctx context.Context, name string) error {
	current, _ := v.registry.get(name)

	record := current.record
	if record.Spec == nil || record.Spec.Spec.Update.Request() == nil || record.stoppedByOperator() {
		return nil
	}

	check := &apijail.Probe{HTTPGet: record.Spec.Spec.Update.Request(), TimeoutSeconds: visitTimeoutSeconds}

	return v.prober.probe(ctx, record, check, 0, false)
}

// answering returns the sorted names of the members that are sites, and answer now. Only those must answer after a
// release or a rollback, because the others say nothing about it.
func (v visitor) answering(ctx context.Context, members map[string]*entry) (sites []string) {
	for _, name := range slices.Sorted(maps.Keys(members)) {
		member := members[name]

		if member.record.Spec.Spec.Update.Request() != nil && member.status.Running && v.visit(ctx, name) == nil {
			sites = append(sites, name)
		}
	}

	return sites
}

// failures returns one sentence for each of the sites that does not answer.
func (v visitor) failures(ctx context.Context, sites []string) (failures []string) {
	for _, name := range sites {
		if err := v.visit(ctx, name); err != nil {
			failures = append(failures, fmt.Sprintf("%s no longer answers a visitor's request: %v", name, err))
		}
	}

	return failures
}

// CheckSites implements jailapi.CheckSites.
func (r *Releases) CheckSites(ctx context.Context, application string) (failures []string, err error) {
	r.mu.Lock()
	last, err := r.find(application)
	r.mu.Unlock()

	// An operator may deploy a maintenance page on purpose, so the health check of a changed site has the last word.
	hasPassedItsCheck := func(name string) bool {
		current, _ := r.manager.registry.get(name)
		_, isChanged := last.Changes[name]

		return isChanged && !last.Unattended && current.record.Spec != nil && current.record.workload().ReadinessProbe() != nil
	}

	if err != nil || last.State.IsUndone() {
		return nil, err
	}

	return r.manager.visitor().failures(ctx, slices.DeleteFunc(slices.Clone(last.Sites), hasPassedItsCheck)), nil
}
