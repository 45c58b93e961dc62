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
	// Unchanged counts the nodes that adopted the revision without a slot, because they already matched it.
	Unchanged int
}

// A Wave is a group of nodes that a rollout updates together. The nodes are listed by outcome, such as updated or
// failed.
type Wave struct {
	Number int // starts at 1
	// Start is the end of the previous wave, or the start of the rollout. End is when the wave's last node reached an
	// outcome. Either time is zero if it is unknown or still in the future.
	Start time.Time
	End   time.Time

	Updated []string
	Failed  []string
	Undone  []string // passed, and were then told to roll back
	Active  []string // are being drained or updated
	// Waiting is the number of nodes that the wave has yet to start. They have no names here, because the controller
	// chooses the nodes only when it assigns the slots.
	Waiting int
}

// slotOutcome is the outcome of a revision on a node that was given permission to update to it.
type slotOutcome struct {
	node   string
	time   time.Time
	failed bool
	undone bool
	passed bool // the node counted towards larger waves, even if it failed or was undone later
}

// NewTimeline reconstructs the waves of the latest rollout from the history of the selected nodes, because the
// controller keeps no record of the waves. The nodes are ordered by their own timestamps, so a wrong clock can put a
// node in the wrong wave.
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

// slotOutcomeOf returns how and when n's update ended in the rollout that progress describes. It
// returns false if the node has not had its turn, or is still updating.
func slotOutcomeOf(n *Node, nc *v1alpha1.NodeConfig, progress *v1alpha1.RolloutProgress) (slotOutcome, bool) {
	report := n.Report(nc)
	slot := n.State.AcceptedSlot(nc.Name)
	failure := indexOf(progress.Failures, n.Name)

	i := slices.IndexFunc(report.History, func(r v1alpha1.RevisionRecord) bool {
		return r.Revision == progress.Revision || r.Revision == report.UpdateRevision
	})

	switch {
	case i < 0 && failure >= 0: // the controller recorded a failure, but the node has not reported an outcome
		return slotOutcome{node: n.Name, time: progress.Failures[failure].Time.Time, failed: true}, true
	case i < 0, slot.RevisionOf(nc.Name) != progress.Revision:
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

// wave returns the wave with the given number, and adds it if necessary. The number may be at most len(t.Waves)+1.
func (t *Timeline) wave(number int) *Wave {
	if number > len(t.Waves) {
		t.Waves = append(t.Waves, Wave{Number: number})
	}

	return &t.Waves[number-1]
}

// addSlots adds the nodes whose updates have ended to the timeline's waves, in order of time. It returns how many of
// them have passed their health checks.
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

// addRemaining adds the updating and waiting nodes to the waves. It assumes that all of them will pass their health
// checks.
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
		// Leave Start unknown if it would be after End, which happens when the clocks differ.
		if hasBegun && (w.End.IsZero() || !start.After(w.End)) {
			w.Start = start
		}

		start = w.End
	}
}
