package rollout

import (
	"slices"
	"time"

	"github.com/tlspu/keel/api/v1alpha1"
)

// A Timeline lists the waves of the latest rollout of a NodeConfig, for display.
type Timeline struct {
	Revision string // empty if no node has reported one
	Waves    []Wave
	// Unchanged counts the nodes that have the revision without a slot, because they matched it already.
	Unchanged int
}

// A Wave is a group of nodes that a rollout updates together. It lists them by outcome, such as updated or failed.
type Wave struct {
	Number int // from 1
	// Start is the end of the wave before it, or the start of the rollout. End is when its last node reached
	// an outcome. Each is zero if it is unknown or has not come yet.
	Start time.Time
	End   time.Time

	Updated []string
	Failed  []string
	Undone  []string // passed, and were then told to roll back
	Active  []string // are being drained or updated
	// Waiting is the number of nodes that are still to come. Which ones is decided when they get a slot.
	Waiting int
}

// slotOutcome is the outcome of a revision on a node that had a slot for it.
type slotOutcome struct {
	node   string
	time   time.Time
	failed bool
	undone bool
	passed bool // so that it widened the waves, whatever happened later
}

// NewTimeline reconstructs the waves from the records of the selected nodes, because nothing else
// outlives a rollout. It orders the nodes by their own clocks.
func NewTimeline(policy *v1alpha1.RolloutPolicy, nc *v1alpha1.NodeConfig, nodes []*Node) Timeline {
	progress := Progress(policy, nc)
	if progress == nil {
		progress = &v1alpha1.RolloutProgress{Revision: reportedRevision(nc, nodes)}
	}

	t := Timeline{Revision: progress.Revision}
	if t.Revision == "" {
		return t
	}

	slotted := map[string]bool{}
	for _, slot := range policy.Status.Slots {
		isThisUpdate := slot.Spec.RevisionOf(nc.Name) == t.Revision
		slotted[slot.Node] = isThisUpdate && !slot.Spec.Rollback && !slot.Spec.Revoked
	}

	var outcomes []slotOutcome
	var active []string
	waiting := 0

	for _, n := range nodes {
		report := n.Report(nc)
		hasRevision := report.Concerns(t.Revision)
		outcome, hadSlot := slotOutcomeOf(n, nc, progress)

		switch {
		case hasRevision && hadSlot:
			outcomes = append(outcomes, outcome)
		case slotted[n.Name]:
			active = append(active, n.Name)
		case hasRevision && report.Phase == v1alpha1.PhaseUpdated:
			t.Unchanged++
		default:
			waiting++
		}
	}

	passed := t.addSlots(outcomes)
	t.addRemaining(passed, active, waiting)
	t.setStarts(progress.StartTime.Time)

	return t
}

// reportedRevision returns the revision of the current generation that most nodes report.
func reportedRevision(nc *v1alpha1.NodeConfig, nodes []*Node) string {
	counts := map[string]int{}

	for _, n := range nodes {
		report := n.Report(nc)
		if report.ObservedGeneration == nc.Generation && report.UpdateRevision != "" {
			counts[report.OriginalRevision()]++
		}
	}

	return MostCommon(counts)
}

// slotOutcomeOf returns the outcome of a node's slot, or false if it has had none or is in the middle of it.
func slotOutcomeOf(n *Node, nc *v1alpha1.NodeConfig, progress *v1alpha1.RolloutProgress) (slotOutcome, bool) {
	report := n.Report(nc)
	slot := n.State.AcceptedSlot(nc.Name)
	failure := indexOf(progress.Failures, n.Name)

	i := slices.IndexFunc(report.History, func(r v1alpha1.RevisionRecord) bool {
		return r.Revision == progress.Revision || r.Revision == report.UpdateRevision
	})

	switch {
	case i < 0 && failure >= 0: // it has not reported back
		return slotOutcome{node: n.Name, time: progress.Failures[failure].Time.Time, failed: true}, true
	case i < 0, slot.Revision != progress.Revision:
		return slotOutcome{}, false
	}

	committed := report.History[i].Phase == v1alpha1.PhaseUpdated
	undone := slot.Rollback && !committed

	return slotOutcome{
		node:   n.Name,
		time:   report.History[i].Time.Time,
		failed: failure >= 0 || (!committed && !undone),
		undone: undone,
		passed: undone || (committed && !report.Unverified),
	}, true
}

// wave returns the wave with a number, which is at most one more than the last.
func (t *Timeline) wave(number int) *Wave {
	if number > len(t.Waves) {
		t.Waves = append(t.Waves, Wave{Number: number})
	}

	return &t.Waves[number-1]
}

func (t *Timeline) addSlots(outcomes []slotOutcome) (passed int) {
	slices.SortStableFunc(outcomes, func(a, b slotOutcome) int { return a.time.Compare(b.time) })

	for _, outcome := range outcomes {
		number, _ := waveAfter(passed)
		w := t.wave(number)
		w.End = outcome.time

		switch {
		case outcome.failed:
			w.Failed = append(w.Failed, outcome.node)
		case outcome.undone:
			w.Undone = append(w.Undone, outcome.node)
		default:
			w.Updated = append(w.Updated, outcome.node)
		}

		if outcome.passed {
			passed++
		}
	}

	return passed
}

// addRemaining adds the nodes without an outcome, as if all of them were to pass.
func (t *Timeline) addRemaining(passed int, active []string, waiting int) {
	for waiting > 0 || len(active) > 0 {
		number, room := waveAfter(passed)
		w := t.wave(number)
		w.Active = active
		w.Waiting = min(waiting, max(room-len(active), 0))

		waiting -= w.Waiting
		passed += room
		active = nil
	}
}

func (t *Timeline) setStarts(start time.Time) {
	for i := range t.Waves {
		w := &t.Waves[i]

		hasBegun := !w.End.IsZero() || len(w.Active) > 0
		if hasBegun && (w.End.IsZero() || !start.After(w.End)) { // the clocks may differ
			w.Start = start
		}

		start = w.End
	}
}
