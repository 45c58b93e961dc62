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
	"github.com/tlspu/keel/core/drift"
)

// dependencyInterval is how often a jail looks at a dependency that is on its way.
const dependencyInterval = 250 * time.Millisecond

// An obstacle is a dependency that has not reached its condition, or a surge replica that has not taken over. The zero
// value is none.
type obstacle struct {
	reason string
	// transient is false if the dependency is missing or failing, so that a client need not wait for it.
	transient bool
	isSurge   bool
}

// awaiting returns the record of a new or changed spec, which starts only after its dependencies. In a
// cluster, the control plane waits for them instead.
func (r Record) awaiting() Record {
	r.AwaitsDependencies = len(r.Spec.Spec.DependsOn) > 0 && r.isStandalone()

	return r
}

// released returns the record, and its successor, as they are once they have nothing to wait for.
func (r Record) released() Record {
	r.AwaitsDependencies = false
	r.AwaitsSurge = false

	if r.Next != nil {
		r.Next = new(r.Next.released())
	}

	return r
}

// obstacleOf returns the first dependency that a record still waits for.
func (r *registry) obstacleOf(record Record, now time.Time) obstacle {
	if !record.AwaitsDependencies {
		return obstacle{}
	}

	for _, dependency := range record.Spec.Spec.DependsOn {
		other, exists := r.get(dependency.Name)
		if !exists {
			return obstacle{reason: fmt.Sprintf("waiting for jail %s, which does not exist", dependency.Name)}
		}

		status := other.statusAt(now, time.Time{}, false)
		if other.record.hasReached(dependency.Awaits(), status.Ready) {
			continue
		}

		phase := status.Phase
		onItsWay := status.Progressing || phase == jailapi.Running || phase == jailapi.Unknown

		if status.Unhealthy || status.Blocked {
			return obstacle{reason: fmt.Sprintf("waiting for jail %s: %s", dependency.Name, status.Message)}
		}

		return obstacle{
			reason: fmt.Sprintf("waiting for jail %s to be %s, which is %s",
				dependency.Name, strings.ToLower(string(dependency.Awaits())), phase),
			transient: onItsWay && status.LastError == "",
		}
	}

	return obstacle{}
}

// hasReached reports whether the latest spec of a jail meets a condition.
func (r Record) hasReached(condition apijail.Condition, ready bool) bool {
	switch {
	case r.Next != nil, r.Trial != nil:
		return false
	case condition == apijail.Started:
		return r.Phase == Started || r.Phase == Finished
	case condition == apijail.Completed:
		return r.Phase == Finished && r.ExitCode != nil && *r.ExitCode == 0
	default:
		return r.Phase == Started && ready
	}
}

// isHeldUp reports whether a record, which is the jail's own or its successor, must wait.
func (t *target) isHeldUp(record Record) bool {
	t.run.obstacle = t.registry.obstacleOf(record, t.Now())

	if t.run.obstacle.reason == "" && record.AwaitsSurge {
		reason := "trying the new version in the surge replica " + apijail.SurgeName(t.name())
		t.run.obstacle = obstacle{reason: reason, transient: true, isSurge: true}
	}

	return t.run.obstacle.reason != ""
}

// awaitDependencies returns a Wait until the dependencies are met, and then records that. Later starts,
// as after a crash or a reboot, do not wait again: a missing dependency must not keep a jail down.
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

func (o obstacle) wait(now time.Time) error {
	delay := time.Second
	if o.transient && !o.isSurge { // the surgeController wakes the jail
		delay = dependencyInterval
	}

	return &drift.Wait{Until: now.Add(delay), Reason: o.reason}
}

// checkCycle rejects a jail that would wait for itself. It is called with a.mu held.
func (a *admission) checkCycle(wanted Record) error {
	cycle := apijail.FindCycle(wanted.name(), wanted.Spec.Spec.DependsOn, a.registry.dependenciesOf)
	if cycle == nil {
		return nil
	}

	return jailapi.Invalid.Errorf("spec.dependsOn: the jails would wait for each other: %s: remove one of these",
		strings.Join(cycle, " -> "))
}

// dependenciesOf returns the dependencies in the latest spec of a jail, which need not exist.
func (r *registry) dependenciesOf(name string) []apijail.Dependency {
	jail, _ := r.get(name)

	records := jail.record.withNext()
	if len(records) == 0 {
		return nil
	}

	return records[len(records)-1].Spec.Spec.DependsOn
}

// shutdownBudget is the time within which all jails must have stopped. The agent's unit allows a little more.
const shutdownBudget = 170 * time.Second

// awaitsDependants reports whether a shutdown has to stop another jail first. It never takes the time that this
// one needs for its own grace period.
func (t *target) awaitsDependants(grace time.Duration) bool {
	if !t.run.shutdown {
		return false
	}

	passed := t.Now().Sub(*t.workers.shutdownBegan.Load()).Abs()

	return passed+grace < shutdownBudget && hasRunningDependant(t.registry.all(), t.rec, map[string]bool{})
}

// hasRunningDependant also looks beyond those that do not run, such as a finished migration.
func hasRunningDependant(jails []*entry, of Record, visited map[string]bool) bool {
	visited[of.name()] = true

	namesIt := func(d apijail.Dependency) bool {
		return d.Name == of.name() || d.Name == of.Spec.Metadata.Labels[clusterapi.ServiceLabel]
	}

	return slices.ContainsFunc(jails, func(other *entry) bool {
		if other.readErr != nil || visited[other.record.name()] {
			return false
		}

		isDependant := slices.ContainsFunc(other.record.Spec.Spec.DependsOn, namesIt)

		return isDependant && (other.status.Running || hasRunningDependant(jails, other.record, visited))
	})
}
