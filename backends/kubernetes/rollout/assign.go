package rollout

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tlspu/keel/api/v1alpha1"
)

// A planner decides which nodes may start an update next, and gives each of them a permission to do
// so (a slot).
type planner struct {
	*decider
	// waves holds the current wave of each revision that needs slots.
	waves []*wave
}

// assignSlots gives nodes permission to update (slots), in order of urgency. Repairs of broken nodes come first, then
// new nodes that join the cluster, and last the ordinary (canary) updates.
func (p planner) assignSlots() {
	for _, r := range p.revisions {
		for _, n := range r.updating {
			if !p.slotted[n.Name] { // the node's slot was lost when the policy was recreated
				r.addActivity("updating "+n.Name, r.hasJoined(n))
			}
		}

		r.repeats = p.haltedAs(r)
		if r.repeats != nil || len(r.candidates()) == 0 {
			continue
		}

		if w, err := p.currentWave(r); err != nil {
			r.blocked = err
		} else {
			p.waves = append(p.waves, w)
		}
	}

	p.waves = canariesFirst(p.waves)

	for _, w := range p.waves {
		if w.kind.purpose == v1alpha1.PurposeRepair {
			p.assignWave(w, newLimits(p.Cluster, w.unavailable))
		}
	}

	l := newLimits(p.Cluster, p.unavailable)
	p.assignJoins(l)

	for _, w := range p.waves {
		if w.kind.purpose == v1alpha1.PurposeCanary {
			p.assignWave(w, l)
		}
	}
}

// assignWave lets the nodes in w.queue start their updates, until the rollout's current step w is
// full. It skips nodes that have to wait, for example because too many nodes are unavailable, and
// stores the first such reason in w.blocked.
func (p planner) assignWave(w *wave, l limits) {
	for _, n := range w.queue {
		if w.isFull() {
			return
		}

		if err := p.assign(w, n, l); err != nil {
			w.blocked = cmp.Or(w.blocked, err)
		}
	}
}

// assign lets n start its update to the revision that w rolls out, together with any other
// NodeConfigs that can be updated at the same time. If the node has to wait, it returns an error
// that says why.
func (p planner) assign(w *wave, n *Node, l limits) error {
	if err := p.checkTurn(w, n, l); err != nil {
		return err
	}

	if err := p.checkRoom(n, l); err != nil {
		return err
	}

	together, err := p.gather(w, n, l)
	if err != nil {
		return err
	}

	if !w.reverting() {
		together, err = p.withLeaving(w, n, l, together)
	}
	if err == nil && w.kind.purpose == v1alpha1.PurposeCanary {
		err = p.checkCombination(n, together)
	}
	if err != nil {
		return err
	}

	p.startSlot(n, l, w.kind.purpose, together...)

	return nil
}

// checkTurn returns an error if it is not yet a node's turn to get a wave's revision, for example because workers must
// update first. It does not check the limits on unavailable nodes.
func (p planner) checkTurn(w *wave, n *Node, l limits) error {
	r := w.revision

	if err := p.checkDueAlone(r, n, l); err != nil {
		return err
	}

	if w.kind.purpose == v1alpha1.PurposeCanary {
		if err := p.awaitDeletions(r); err != nil {
			return err
		}

		if err := p.awaitWorkers(r, n); err != nil {
			return err
		}

		if err := p.awaitOnlyAPIServer(n); err != nil {
			return err
		}
	}

	if err := p.awaitOlderConfigs(r, n); err != nil {
		return err
	}

	if err := p.awaitBetterCanary(r, n); err != nil {
		return err
	}

	return p.checkControlPlane(r, n)
}

// awaitBetterCanary keeps the controller's own node from being the first to try revision r, because
// the controller cannot probe that node from outside. If n is that node, it returns an error until
// the other nodes have seen r or reportTimeout has passed.
func (p planner) awaitBetterCanary(r *revision, n *Node) error {
	isEarly := len(r.updated) == 0 && p.Now.Sub(r.ObservedTime.Time) < reportTimeout
	if !isEarly || p.rank(r, n) != rankController {
		return nil
	}

	selector := Selector(r.config)

	for _, other := range p.Nodes {
		if other.Ready && selector.Matches(other.Labels) && !other.Report(r.config).Concerns(r.Revision) {
			return fmt.Errorf("the agent on %s has not reported revision %s", other.Name, r.Revision)
		}
	}

	return nil
}

// checkDue returns an error if a node may not get a revision yet, for example because the maintenance window is closed
// or the node has to pause after a failed drain.
func (p planner) checkDue(r *revision, n *Node, l limits) error {
	report := n.Report(r.config)

	i := indexOf(r.Postponed, n.Name)
	isPostponed := i >= 0 && p.Now.Before(nextAttempt(r.Postponed[i]))
	needsWindow := r.spec().Disruption.Drains() && !r.reverting() && !n.Starting && n.healthy()

	switch {
	case l.invalid != nil:
		return l.invalid
	case l.closed != nil && needsWindow:
		return l.closed
	case isPostponed && report.Retry == v1alpha1.RetryUntested:
		return stallError(n.Name + ": " + report.Message)
	case isPostponed:
		return errors.New(describePostponed(r.Postponed[i]))
	case n.Leaving:
		return fmt.Errorf("%s is being removed from the cluster", n.Name)
	case report.ObservedGeneration != r.config.Generation:
		return fmt.Errorf("the agent on %s has not reported generation %d", n.Name, r.config.Generation)
	}

	return p.checkBootable(r, n)
}

// checkRoom returns an error if updating a node would exceed a budget for unavailable nodes, or if the node is busy
// with another update.
func (p planner) checkRoom(n *Node, l limits) error {
	awaitsUncordon := n.CordonedFor != 0 && !n.failsChecks()
	if p.busy(n) || n.State.Updating() || awaitsUncordon {
		return fmt.Errorf("%s is busy with another update", n.Name)
	}

	return l.check(n)
}

// startSlot gives a node permission to update (a slot), counts the node as unavailable, and takes the first step, such
// as cordoning the node. At least one revision must be given.
func (p planner) startSlot(n *Node, l limits, purpose v1alpha1.Purpose, revisions ...*revision) {
	l.reserve(n)
	p.Status.LastSlotID++

	s := v1alpha1.SlotSpec{
		ID:         p.Status.LastSlotID,
		Purpose:    purpose,
		Rollback:   revisions[0].reverting(),
		Disruption: disruptionOf(revisions),
		Starting:   n.Starting,
	}

	for _, r := range revisions {
		s.Revisions = append(s.Revisions, r.assigned())
	}

	p.advance(v1alpha1.Slot{
		Node:     n.Name,
		NodeUID:  n.UID,
		Spec:     s,
		Draining: s.Disruption.Drains(),
		Since:    metav1.NewTime(p.Now),
	})
}

func (r *revision) assigned() v1alpha1.SlotRevision {
	return v1alpha1.SlotRevision{NodeConfig: r.NodeConfig, Revision: r.Revision}
}

// isIn reports whether a slot applies or rolls back this revision.
func (r *revision) isIn(s v1alpha1.SlotSpec) bool { return s.RevisionOf(r.NodeConfig) == r.Revision }

// isKata reports whether name refers to the rollout of a KataConfig rather than a NodeConfig.
// Different agents apply the two kinds, so a node never updates both together.
func isKata(name string) bool { return strings.HasPrefix(name, v1alpha1.KataRolloutPrefix) }

// The ranks order the nodes that wait for a slot. A node with a lower rank goes first.
const (
	// rankFailed is for a node on which an earlier attempt failed. That node is the best test of a fix.
	rankFailed = iota
	rankOrdinary
	// rankController is for the controller's own node, which the controller cannot observe from outside.
	rankController
	// rankControlPlane is for control-plane nodes, which wait for the workers anyway. Only the first reason for waiting
	// is reported, and theirs must not hide the reason why the workers wait.
	rankControlPlane
	// rankPoorTest is for nodes that would prove little, because they skip checks or have no workloads.
	rankPoorTest
	rankPostponed
	// rankRepeated is for nodes that have already had a slot for this revision. They go last, because a node that keeps
	// drifting would otherwise take every slot.
	rankRepeated = rankPostponed + maxPostponed
)

// queue returns the nodes that wait for permission to update to a revision, in the order in which they should get it.
// It omits new nodes that are joining the cluster, which belong to no wave.
func (p planner) queue(r *revision) []*Node {
	queue := slices.DeleteFunc(slices.Clone(r.candidates()), r.isJoinedBy)
	rank := make(map[string]int64, len(queue))

	for _, n := range queue {
		rank[n.Name] = p.rank(r, n)
	}

	for i, issue := range r.Postponed {
		rank[issue.Node] = rankPostponed + int64(i)
	}

	slices.SortStableFunc(queue, func(a, b *Node) int { return cmp.Compare(rank[a.Name], rank[b.Name]) })

	return queue
}

func (p planner) rank(r *revision, n *Node) int64 {
	previous := n.State.AcceptedSlot(r.NodeConfig)
	isRepeated := r.isIn(previous) && !r.reverting()

	switch {
	case r.isRetriedOn(n), !isRepeated && (r.failedBefore(n) || r.corrects(n)):
		return rankFailed
	case isRepeated:
		return rankRepeated + previous.ID
	case n.Starting, !n.healthy():
		return rankPoorTest
	case n.IsControlPlane():
		return rankControlPlane
	case n.Name == p.ControllerNode:
		return rankController
	default:
		return rankOrdinary
	}
}

// haltedAs detects content that has already failed and is back under a new revision ID. It returns
// the halted rollout that has the same content as r, or nil.
func (p planner) haltedAs(r *revision) *revision {
	// Only the nodes can compare content, and those that never saw the halted revision report it as
	// new. So r counts as a repeat if at least as many nodes report a repeat as report new content.
	for _, other := range p.revisions {
		repeated := other.config == r.config && slices.Contains(other.repeatIDs, r.Revision)
		if repeated && other.halted() && !r.halted() && other.asRepeat >= r.asNew {
			return other
		}
	}

	return nil
}

// awaitFailedNodes makes sure that a node on which an earlier update failed is the first to try
// revision r, so that each attempted fix does not disturb another node. It returns an error until
// the agents of all such nodes have seen r.
func (p planner) awaitFailedNodes(r *revision) error {
	failedEarlier := map[string]bool{}
	for _, other := range p.revisions {
		for _, failure := range other.Failures {
			if other.config == r.config && other != r {
				failedEarlier[failure.Node] = true
			}
		}
	}

	for _, n := range p.Nodes {
		report := n.Report(r.config)
		upToDate := report.Concerns(r.Revision) && report.ObservedGeneration == r.config.Generation
		goesFirst := r.failedBefore(n) || failedEarlier[n.Name]

		if goesFirst && !upToDate {
			return fmt.Errorf("%s failed before and must be updated first, but its agent has not reported yet", n.Name)
		}
	}

	return nil
}
