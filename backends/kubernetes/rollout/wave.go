package rollout

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/tlspu/keel/api/v1alpha1"
)

// A wave is the current step of a rollout: the nodes that wait for the revision, and how many of them may update now.
//
// Revisions that have passed their first node (the canary) share their slots, so that a node is drained and checked
// once for all of them. Each revision still keeps to the size of its own wave.
type wave struct {
	*revision
	number    int
	remaining int
	// queue lists the nodes in the order in which they should get a slot, and queued holds the same nodes.
	queue  []*Node
	queued sets.Set[*Node]
	kind   slotKind
	// unavailable returns why a node counts against the budgets of this wave, or "".
	unavailable func(*Node) string
}

// A slotKind holds what revisions must have in common for a node to apply them together, in one update slot. For
// example, a revision that needs no drain must not wait for a PodDisruptionBudget, or be checked on an empty node,
// because another revision needs a drain.
type slotKind struct {
	purpose    v1alpha1.Purpose
	goesBack   bool
	disruption v1alpha1.Disruption
	skipChecks string
}

// currentWave returns the current wave of a revision's rollout. It returns an error if no node may get the revision for
// now.
func (p planner) currentWave(r *revision) (*wave, error) {
	if n := r.awaitedRetry(); n != nil {
		return nil, errors.New(n.Name + ": " + n.Report(r.config).Message)
	}

	w := &wave{revision: r, queue: p.queue(r), unavailable: p.unavailable}
	w.number, w.remaining = r.wave()
	w.queued = sets.New(w.queue...)

	if w.number == 1 && !r.halted() && p.Now.Sub(r.ObservedTime.Time) < reportTimeout {
		if err := p.awaitFailedNodes(r); err != nil {
			return nil, err
		}
	}

	w.kind = slotKind{
		purpose:    v1alpha1.PurposeCanary,
		disruption: cmp.Or(r.spec().Disruption, v1alpha1.DisruptionNone),
		skipChecks: strings.Join(sets.List(sets.New(r.spec().SkipChecks...)), ","),
	}

	if fix, ok := p.repairBy(r); ok {
		w.kind.purpose = v1alpha1.PurposeRepair
		w.kind.goesBack = fix.goesBack
		w.unavailable = fix.unavailable
	}

	return w, nil
}

// canariesFirst orders waves so that the revisions that no node has tried yet get their slots first. The other
// revisions can then share their slots with those.
func canariesFirst(waves []*wave) []*wave {
	tried := func(w *wave) int { return min(len(w.updated), 1) }

	return slices.SortedStableFunc(slices.Values(waves), func(a, b *wave) int { return cmp.Compare(tried(a), tried(b)) })
}

func (w *wave) hasPassedCanary() bool { return w.number > 1 }
func (w *wave) isFull() bool          { return len(w.active) >= w.remaining && !w.reverting() }

// mayShareOn reports whether a node waits for the revision, and may get it in one slot with other revisions. A revision
// that has failed on the node is tried there alone. If a shared slot has failed, the retries therefore show which
// revision was the cause.
func (w *wave) mayShareOn(n *Node) bool {
	return w.queued.Has(n) && !w.reverting() && !isKata(w.NodeConfig) && !w.failedBefore(n)
}

// isAsTestedAs reports whether two revisions of the same slotKind are tested well enough to share a slot. Each must
// have passed its first node (the canary), so that an untested revision cannot halt a tested one. Revisions that need a
// reboot may share even their first node, because a reboot takes so long.
func (w *wave) isAsTestedAs(other *wave) bool {
	return w.hasPassedCanary() == other.hasPassedCanary() && (w.hasPassedCanary() || w.reboots())
}

// keepsPaceWith reports whether this revision should wait for another revision's current updates, so that the two can
// share their next slots. It waits only if both rollouts began together, as they do after one Git commit. It does not
// wait if the other rollout has failed or postponed nodes, or if that rollout's updated nodes were too unhealthy to
// verify it.
func (w *wave) keepsPaceWith(other *wave) bool {
	beganTogether := w.StartTime.Sub(other.StartTime.Time).Abs() < acceptTimeout
	hasTrouble := len(other.Failures)+len(other.Postponed) > 0
	isAdvancing := len(other.active) > 0 && (other.hasPassedCanary() || len(other.updated) == 0)

	return w.hasPassedCanary() && beganTogether && isAdvancing && !hasTrouble
}

// gather returns the revisions that a node should get in one slot: the wave's own revision, and those that can share
// the slot. The oldest NodeConfig comes first. It returns an error if the node should wait, because a later slot could
// hold more revisions.
func (p planner) gather(w *wave, n *Node, l limits) ([]*revision, error) {
	together := []*revision{w.revision}
	if !w.mayShareOn(n) {
		return together, nil
	}

	if err := p.awaitOtherReports(w, n); err != nil {
		return nil, err
	}

	for _, other := range p.waves {
		switch {
		case other == w, other.kind != w.kind, !other.mayShareOn(n), p.checkTurn(other, n, l) != nil:
		case w.isAsTestedAs(other) && !other.isFull():
			together = append(together, other.revision)
		case w.keepsPaceWith(other):
			return nil, fmt.Errorf("waiting for the current wave of %s, so that both can share their next slots", other.NodeConfig)
		}
	}

	slices.SortFunc(together, func(a, b *revision) int { return compareAge(a.config, b.config) })

	return together, nil
}

// awaitOtherReports returns an error while the node's agent has not reported on another NodeConfig that could share the
// slot. Agents notice the NodeConfigs of one commit at different times. The wait ends after acceptTimeout.
func (p planner) awaitOtherReports(w *wave, n *Node) error {
	mayShare := w.hasPassedCanary() || w.reboots()
	if !mayShare || p.Now.Sub(w.ObservedTime.Time) >= acceptTimeout {
		return nil
	}

	for _, nc := range p.unreported(n) {
		if cmp.Or(nc.Spec.Rollout.Disruption, v1alpha1.DisruptionNone) == w.kind.disruption {
			return fmt.Errorf("the agent on %s has not reported on %s, which may share the slot", n.Name, nc.Name)
		}
	}

	return nil
}
