package rollout

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/tlspu/keel/api/v1alpha1"
)

// deletionDelay is how long the deletions of a commit may follow its other changes, including the time in which the
// agents report them. If one comes later and the update fails, the agent asks for another attempt.
const deletionDelay = 5 * time.Second

// awaitDeletions delays the first slot of a revision, in case it replaces a NodeConfig that is about to be deleted.
func (p planner) awaitDeletions(r *revision) error {
	isEarly := len(r.updated) == 0 && !r.Leaving && p.Now.Sub(r.ObservedTime.Time) < deletionDelay
	mayBeReplaced := func(other v1alpha1.Prunable) bool { return other.UID != r.UID && other.PrunedTime == nil }

	if isEarly && !isKata(r.NodeConfig) && slices.ContainsFunc(p.Status.Prunable, mayBeReplaced) {
		return errors.New("waiting a few seconds for the other changes of the commit")
	}

	return nil
}

// checkDueAlone is like checkDue, but also returns an error for a pruning that must go with, or after, other NodeConfigs.
func (p planner) checkDueAlone(r *revision, n *Node, l limits) error {
	if report := n.Report(r.config); len(report.Awaits) > 0 {
		return fmt.Errorf("%s: %s", n.Name, report.Message)
	}

	return p.checkDue(r, n, l)
}

// withLeaving adds the prunings that wait for one of a slot's revisions, and the other revisions that they wait for. The
// prunings come last. It returns an error if the node should wait until all of them may go.
func (p planner) withLeaving(w *wave, n *Node, l limits, together []*revision) ([]*revision, error) {
	var prunings []*revision

	for _, leaving := range p.waves {
		awaited := n.Report(leaving.config).Awaits
		isAwaited := func(r *revision) bool { return slices.Contains(awaited, r.NodeConfig) }

		if !slices.ContainsFunc(together, isAwaited) || !leaving.queued.Has(n) || leaving.reverting() {
			continue
		}

		missing, canShare, err := p.missingFor(leaving, w, n, l, together)
		if err != nil {
			return nil, err
		}

		if canShare {
			together = append(together, missing...)
			prunings = append(prunings, leaving.revision)
		}
	}

	slices.SortFunc(together, func(a, b *revision) int { return compareAge(a.config, b.config) })

	return append(together, prunings...), nil
}

// missingFor returns the revisions that a slot of the wave w lacks before it can include a pruning. If one of them
// cannot share the slot, for example because it has halted, the others go on without the pruning.
func (p planner) missingFor(leaving, w *wave, n *Node, l limits, together []*revision) (missing []*revision, canShare bool, wait error) {
	wait = p.checkDue(leaving.revision, n, l)

	// The revisions may have passed their canaries before the deletion arrived.
	if leaving.LastProgressTime == nil && len(leaving.active) > 0 {
		wait = fmt.Errorf("one node tries the pruning of %s first", leaving.NodeConfig)
	}

	for _, name := range n.Report(leaving.config).Awaits {
		if slices.Contains(namesOf(together), name) {
			continue
		}

		i := slices.IndexFunc(p.waves, func(other *wave) bool { return other.NodeConfig == name && other.queued.Has(n) })
		if i < 0 {
			return nil, false, p.awaitReport(leaving, name, n)
		}

		other := p.waves[i]
		if n.Starting || other.kind.purpose != w.kind.purpose || other.reverting() || other.goesAloneOn(n) || w.goesAloneOn(n) {
			return nil, false, nil
		}

		if other.isFull() {
			wait = fmt.Errorf("waiting for the current wave of %s, because the pruning of %s needs both", name, leaving.NodeConfig)
		} else if err := p.checkTurn(other, n, l); err != nil {
			wait = err
		}

		missing = append(missing, other.revision)
	}

	return missing, true, wait
}

// awaitReport returns an error if a node may simply not have run the named NodeConfig yet, for which a pruning waits.
func (p planner) awaitReport(leaving *wave, name string, n *Node) error {
	i := slices.IndexFunc(p.Configs, func(nc v1alpha1.NodeConfig) bool { return nc.Name == name })
	hasReported := i >= 0 && n.Report(&p.Configs[i]).ObservedGeneration == p.Configs[i].Generation

	if !hasReported && p.Now.Sub(leaving.ObservedTime.Time) < acceptTimeout {
		return fmt.Errorf("waiting for %s on %s, because the pruning of %s needs it", name, n.Name, leaving.NodeConfig)
	}

	return nil
}
