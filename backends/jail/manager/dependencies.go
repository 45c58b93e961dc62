package manager

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/tlspu/keel/api/clusterapi"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/record"
	"github.com/tlspu/keel/core/drift"
)

// dependencyInterval is how often a jail checks a dependency that is expected to reach its condition soon.
const dependencyInterval = 250 * time.Millisecond

// An obstacle is something that a jail waits for, such as a dependency that has not reached its condition, or a
// temporary jail with the new version (a surge replica) that has not taken over the requests yet. The zero value means
// that there is no obstacle.
type obstacle struct {
	reason string
	// transient is true if the obstacle is expected to disappear by itself. It is false for a dependency that is
	// missing or failing, which a client need not wait for.
	transient bool
	isSurge   bool
}

// obstacleOf describes the first jail in spec.dependsOn that the given jail must still wait for. It
// returns the zero value if there is nothing to wait for.
func (r *registry) obstacleOf(rec record.Record, now time.Time) obstacle {
	if !rec.AwaitsDependencies {
		return obstacle{}
	}

	for _, dependency := range rec.Spec.Spec.DependsOn {
		other, exists := r.get(dependency.Name)
		if !exists {
			return obstacle{reason: fmt.Sprintf("waiting for jail %s, which does not exist", dependency.Name)}
		}

		status := other.statusAt(now, time.Time{}, false)
		if other.record.HasReached(dependency.Awaits(), status.Ready) {
			continue
		}

		phase := status.Phase
		onItsWay := status.Progressing || phase == jailapi.Running || phase == jailapi.Unknown

		if status.Unhealthy || status.Blocked {
			return obstacle{reason: fmt.Sprintf("waiting for jail %s: %s", dependency.Name, status.Message)}
		}

		return obstacle{
			reason: fmt.Sprintf("waiting for jail %s to be %s; it is now %s",
				dependency.Name, strings.ToLower(string(dependency.Awaits())), phase),
			transient: onItsWay && status.LastError == "",
		}
	}

	return obstacle{}
}

// isHeldUp reports whether the jail definition in record must wait before it can start, and saves
// the reason in t.run.obstacle. It waits either for a dependency, or for a temporary jail to show
// that the new definition works.
func (t *target) isHeldUp(rec record.Record) bool {
	t.run.obstacle = t.registry.obstacleOf(rec, t.Now())

	if t.run.obstacle.reason == "" && rec.Update.Stage == record.Surging {
		reason := "trying the new version in the surge replica " + apijail.SurgeName(t.name())
		t.run.obstacle = obstacle{reason: reason, transient: true, isSurge: true}
	}

	return t.run.obstacle.reason != ""
}

// awaitDependencies returns a Wait until the jail's dependencies are met, and then adds a step that records this. Later
// starts, for example after a crash or a reboot, do not wait again, because a missing dependency must not keep a jail
// down.
func (p *plan) awaitDependencies() error {
	t := p.t
	if t.isHeldUp(t.rec) {
		return t.run.obstacle.wait(t.Now())
	}

	p.advance("", "record that the dependencies of "+t.name()+" are met", func(ctx context.Context) error {
		next := t.rec
		next.AwaitsDependencies = false

		return t.save(ctx, next)
	})

	return nil
}

// wakeDependants makes the jails that are waiting for the named jail check it now, instead of at their next poll.
func (p *workerPool) wakeDependants(name string) {
	namesIt := func(d apijail.Dependency) bool { return d.Name == name }

	for _, other := range p.registry.all() {
		latest := other.record.Latest()

		if latest.AwaitsDependencies && slices.ContainsFunc(latest.Spec.Spec.DependsOn, namesIt) {
			p.wake(latest.Name())
		}
	}
}

func (o obstacle) wait(now time.Time) error {
	delay := time.Second
	if o.transient && !o.isSurge { // no need to poll for a surge replica: the surgeController wakes the jail
		delay = dependencyInterval
	}

	return &drift.Wait{Until: now.Add(delay), Reason: o.reason}
}

// checkCycle rejects a jail whose dependencies lead back to the jail itself. The caller must hold a.mu.
func (a *admitter) checkCycle(wanted record.Record) error {
	cycle := apijail.FindCycle(wanted.Name(), wanted.Spec.Spec.DependsOn, a.registry.dependenciesOf)
	if cycle == nil {
		return nil
	}

	return jailapi.Invalid.Errorf("spec.dependsOn: the jails would wait for each other: %s: "+
		"remove one of these dependencies",
		strings.Join(cycle, " -> "))
}

// dependenciesOf returns the dependencies in the latest spec of a jail. It returns nil if the jail does not exist.
func (r *registry) dependenciesOf(name string) []apijail.Dependency {
	jail, _ := r.get(name)

	records := jail.record.WithNext()
	if len(records) == 0 {
		return nil
	}

	return records[len(records)-1].Spec.Spec.DependsOn
}

// shutdownBudget is the time within which all jails must have stopped when the host shuts down. The agent's service
// unit allows a little more.
const shutdownBudget = 170 * time.Second

// awaitsDependants reports whether this jail must keep running during a shutdown, because a jail that depends on it has
// not stopped yet. The whole shutdown must fit into shutdownBudget, so the jail stops waiting when there is just enough
// time left for its own grace period.
func (t *target) awaitsDependants(grace time.Duration) bool {
	if !t.run.shutdown {
		return false
	}

	passed := t.Now().Sub(*t.workers.shutdownBegan.Load()).Abs()

	return passed+grace < shutdownBudget && hasRunningDependant(t.registry.all(), t.rec, map[string]bool{})
}

// hasRunningDependant reports whether a running jail depends on the given jail, directly or indirectly. For example, if
// web depends on a finished migration that depends on db, then web is a running dependant of db.
func hasRunningDependant(jails []*entry, of record.Record, visited map[string]bool) bool {
	visited[of.Name()] = true

	namesIt := func(d apijail.Dependency) bool {
		return d.Name == of.Name() || d.Name == of.Spec.Metadata.Labels[clusterapi.ServiceLabel]
	}

	return slices.ContainsFunc(jails, func(other *entry) bool {
		if other.readErr != nil || visited[other.record.Name()] {
			return false
		}

		isDependant := slices.ContainsFunc(other.record.Spec.Spec.DependsOn, namesIt)

		return isDependant && (other.status.Running || hasRunningDependant(jails, other.record, visited))
	})
}
