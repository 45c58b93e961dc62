package rolloutcmd

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/kubernetes/rollout"
	"github.com/tlspu/keel/core/handler"
)

// undoPlan describes what an undo will do, based on the nodes' reports.
type undoPlan struct {
	v1alpha1.Undo
	revision string
	// rollouts lists the IDs under which the controller records the revision's rollout. They can differ from revision;
	// see NodeRollout.FirstRevision.
	rollouts []string
	// outcomes maps each description, such as "returns to revision X", to the nodes to which it applies.
	outcomes map[string][]string
	// targetsControlPlane is true if the NodeConfig selects only control-plane nodes, and the undo will change one of
	// them. A NodeConfig that also selects workers is unlikely to configure the control plane itself.
	targetsControlPlane bool
}

// planUndo plans the undo of the revision that most nodes report for the current generation.
func planUndo(nc *v1alpha1.NodeConfig, nodes []*rollout.Node, releaseNewNodes bool) (*undoPlan, error) {
	latest := map[string]int{}
	for _, n := range nodes {
		if r := n.Report(nc); r.ObservedGeneration == nc.Generation && r.UpdateRevision != "" {
			latest[r.UpdateRevision]++
		}
	}

	if len(latest) == 0 {
		return nil, fmt.Errorf("nothing to undo: no node reports a revision for generation %d", nc.Generation)
	}

	plan := &undoPlan{revision: rollout.MostCommon(latest), outcomes: map[string][]string{}}

	good := map[string]int{}
	for _, n := range nodes {
		if id := plan.destination(n.Report(nc)); id != "" {
			good[id]++
		}
	}

	history := rollout.History(nc, nodes)

	// Missing records alone do not prove that the NodeConfig was never applied, because the nodes may have content from
	// before spec.rollout was set. So the history must also begin at generation 1.
	neverApplied := len(good) == 0 && len(history) > 0 && history[0].Generation == 1
	plan.Revision = rollout.MostCommon(good)
	plan.ReleaseNewNodes = releaseNewNodes || neverApplied

	effective := false

	for _, n := range nodes {
		r := n.Report(nc)
		effective = effective || r.Phase != v1alpha1.PhaseUpdated || n.CanUndo(nc)

		id := r.OriginalRevision()
		if r.UpdateRevision == plan.revision && !slices.Contains(plan.rollouts, id) {
			plan.rollouts = append(plan.rollouts, id)
		}

		for _, outcome := range plan.describe(nc, n, history) {
			plan.outcomes[outcome] = append(plan.outcomes[outcome], n.Name)
		}
	}

	if !effective {
		return nil, errors.New("nothing to undo: all nodes matched revision " + plan.revision +
			" without an update, so none has a record of an earlier state; apply the content that you want instead")
	}

	isWorker := func(n *rollout.Node) bool { return !n.IsControlPlane() }
	pending, _ := plan.progress(nc, nodes)
	plan.targetsControlPlane = len(pending) > 0 && !slices.ContainsFunc(nodes, isWorker)

	return plan, nil
}

// destination returns the revision that a node will have after the undo, or "" if it will have none.
func (p *undoPlan) destination(r v1alpha1.NodeRollout) string {
	if r.CurrentRevision == p.revision {
		return r.PreviousRevision
	}

	return r.CurrentRevision
}

// describe returns phrases that say what the undo will do to one node. It returns none for a node that needs no change
// and no warning.
func (p *undoPlan) describe(nc *v1alpha1.NodeConfig, n *rollout.Node, history []*rollout.RevisionSummary) (outcomes []string) {
	r := n.Report(nc)
	destination := p.destination(r)

	switch {
	case r.UpdateRevision != p.revision:
		return []string{"has not reported revision " + p.revision + ", and is left as it is"}
	case r.Phase == v1alpha1.PhaseUpdating:
		outcomes = append(outcomes, "finishes its update first, and then rolls back")
	case r.Phase == v1alpha1.PhaseFailed:
		outcomes = append(outcomes, "cannot be undone any further: "+r.Message)
	case r.CurrentRevision != p.revision:
	case !n.CanUndo(nc):
		return []string{"cannot be undone: it has no record of a state before this revision"}
	case destination == "":
		outcomes = append(outcomes, "returns to its state before the update")
	default:
		outcomes = append(outcomes, "returns to revision "+destination)
	}

	if r.CurrentRevision == p.revision && r.Irreversible != "" {
		outcomes = append(outcomes, "keeps what cannot be undone: "+r.Irreversible)
	}

	failedElsewhere := slices.ContainsFunc(history, func(s *rollout.RevisionSummary) bool {
		return s.Revision == destination && len(s.RolledBack) > 0
	})

	if failedElsewhere {
		outcomes = append(outcomes, "is left with revision "+destination+
			", which failed on another node; a node can go back only one update")
	}

	if n.Starting {
		outcomes = append(outcomes, p.describeNewNode(destination))
	}

	return outcomes
}

func (p *undoPlan) describeNewNode(revision string) string {
	released := revision == p.Revision
	if revision == "" {
		released = p.ReleaseNewNodes
	}

	if released {
		return "no longer waits for this object under its startup taint"
	}

	return "keeps its startup taint, because it has no record of the last good revision; " +
		"revert the object, or use --release-new-nodes"
}

func (p *undoPlan) lines() []string {
	lines := []string{"undo revision " + p.revision}

	for _, outcome := range slices.Sorted(maps.Keys(p.outcomes)) {
		lines = append(lines, "  "+handler.Listed(p.outcomes[outcome])+": "+outcome)
	}

	return lines
}

// progress returns the names of the nodes that have yet to roll back, and a description of each node that cannot roll
// back.
func (p *undoPlan) progress(nc *v1alpha1.NodeConfig, nodes []*rollout.Node) (pending, problems []string) {
	for _, n := range nodes {
		r := n.Report(nc)
		hasRevision := r.CurrentRevision == p.revision

		switch {
		case r.UpdateRevision != p.revision && hasRevision:
			problems = append(problems, n.Name+" has a newer revision to apply, or cannot evaluate this one")
		case r.UpdateRevision != p.revision:
		case r.Phase == v1alpha1.PhaseUpdating, hasOpenSlot(nc, n):
			pending = append(pending, n.Name)
		case r.Phase == v1alpha1.PhaseUpdated && n.CanUndo(nc):
			pending = append(pending, n.Name)
		case r.Phase == v1alpha1.PhaseFailed:
			problems = append(problems, n.Name+": "+r.Message)
		case hasRevision:
			problems = append(problems, n.Name+" keeps the revision")
		}
	}

	return pending, problems
}
