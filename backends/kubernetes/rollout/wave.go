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

// A wave is the current step of a rollout: the nodes that wait for the revision, and how many of
// them may update now.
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

// A slotKind holds the rollout settings that must be equal for a node to update several NodeConfigs
// together. For example, an update that needs no drain is not combined with one that does, because
// a slow drain would delay it.
type slotKind struct {
	purpose    v1alpha1.Purpose
	goesBack   bool
	disruption v1alpha1.Disruption
	skipChecks string
}

// currentWave returns the current step of the rollout r: which nodes are waiting, and how many of
// them may update now. It returns an error that says why if no node may update for now.
func (p planner) currentWave(r *revision) (*wave, error) {
	if n := r.awaitedRetry(); n != nil {
		return nil, errors.New(n.Name + ": " + n.Report(r.config).Message)
	}

	w := &wave{revision: r, queue: p.queue(r), unavailable: p.unavailable}
	w.number, w.remaining = r.wave()

	if len(r.Retrying) > 0 && !r.reverting() {
		w.queue = slices.DeleteFunc(w.queue, func(n *Node) bool { return !r.isRetrying(n) })
		w.remaining = 1

		if len(w.queue) == 0 {
			return nil, fmt.Errorf("%s must try the revision again first", r.Retrying[0].Name)
		}
	} else if r.isOnProbation() {
		w.remaining = 1
	}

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

// canariesFirst returns waves sorted so that the rollouts that have not updated any node yet come
// first, and so get the first choice of nodes.
func canariesFirst(waves []*wave) []*wave {
	tried := func(w *wave) int { return min(len(w.updated), 1) }

	return slices.SortedStableFunc(slices.Values(waves), func(a, b *wave) int { return cmp.Compare(tried(a), tried(b)) })
}

func (w *wave) hasPassedCanary() bool { return w.number > 1 }
func (w *wave) isFull() bool          { return len(w.active) >= w.remaining && !w.reverting() }

// mayShareOn reports whether n waits for w's revision, and may apply it together with updates of
// other NodeConfigs. After a failure on n, a NodeConfig is tried there alone, to show whether it
// was the cause.
func (w *wave) mayShareOn(n *Node) bool {
	return w.queued.Has(n) && !w.reverting() && !isKata(w.NodeConfig) && !w.failedBefore(n) && !w.goesAloneOn(n)
}

// isAsTestedAs reports whether the revisions of w and other are tested well enough for a node to
// apply them together. Both must have succeeded on some node, so that an untested revision cannot
// halt a tested one. Two untested revisions may be combined only if they need a reboot, to save
// one.
func (w *wave) isAsTestedAs(other *wave) bool {
	return w.hasPassedCanary() == other.hasPassedCanary() && (w.hasPassedCanary() || w.reboots())
}

// keepsPaceWith reports whether the rollout w should wait for other to catch up, so that the next
// nodes can apply both in one update. It waits only if the two began together, as after one Git
// commit, and other is advancing without problems.
func (w *wave) keepsPaceWith(other *wave) bool {
	beganTogether := w.StartTime.Sub(other.StartTime.Time).Abs() < acceptTimeout
	hasTrouble := len(other.Failures)+len(other.Postponed) > 0
	isAdvancing := len(other.active) > 0 && (other.hasPassedCanary() || len(other.updated) == 0)

	return w.hasPassedCanary() && beganTogether && isAdvancing && !hasTrouble
}

// gather returns the revisions that n should apply in one update, so that it is drained and checked
// only once: that of w, and those of compatible rollouts. It
// returns an error if n should wait because more revisions can be combined later.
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
			return nil, fmt.Errorf("waiting for the current wave of %s, so that both rollouts can share their next slots", other.NodeConfig)
		}
	}

	return together, nil
}

// awaitOtherReports delays n's update so that NodeConfigs that were edited together can be applied
// together. It returns an error while n's agent has not yet seen another NodeConfig that could be
// combined with w. The wait ends after acceptTimeout.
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
