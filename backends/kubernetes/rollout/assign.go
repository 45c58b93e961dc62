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

// A planner assigns new update slots. A slot is one node's permission to update. Each slot is for a repair, for a new
// node that joins the cluster, or for an ordinary (canary) update; see v1alpha1.Purpose.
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

// assignWave gives permission to update (a slot) to the nodes that wait for a revision, as many as the rollout's
// current step (its wave) and the limits allow. If a node has to wait, the reason is recorded in w.blocked.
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

// assign gives a node permission (a slot) to update to a wave's revision, and to all revisions that can be applied
// together with it. If the node has to wait, it returns an error that explains why.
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

	p.startSlot(n, l, w.kind.purpose, together...)

	return nil
}

// checkTurn returns an error if it is not yet a node's turn to get a wave's revision, for example because workers must
// update first. It does not check the limits on unavailable nodes.
func (p planner) checkTurn(w *wave, n *Node, l limits) error {
	r := w.revision

	if err := p.checkDue(r, n, l); err != nil {
		return err
	}

	if w.kind.purpose == v1alpha1.PurposeCanary {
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

// awaitBetterCanary returns an error if the given node runs the controller, and would update first only because its
// agent was the fastest to report. The controller cannot observe its own node from outside, so the other agents get up
// to reportTimeout to report the revision.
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
	i := indexOf(r.Postponed, n.Name)
	needsWindow := r.spec().Disruption.Drains() && !r.reverting() && !n.Starting && n.healthy()

	switch {
	case l.invalid != nil:
		return l.invalid
	case l.closed != nil && needsWindow:
		return l.closed
	case i >= 0 && p.Now.Before(nextAttempt(r.Postponed[i])):
		return errors.New(describePostponed(r.Postponed[i]))
	case n.Leaving:
		return fmt.Errorf("%s is being removed from the cluster", n.Name)
	case n.Report(r.config).ObservedGeneration != r.config.Generation:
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

	first := revisions[0]
	s := v1alpha1.SlotSpec{
		ID:         p.Status.LastSlotID,
		Purpose:    purpose,
		NodeConfig: first.NodeConfig,
		Revision:   first.Revision,
		Rollback:   first.reverting(),
		Disruption: disruptionOf(revisions),
		Starting:   n.Starting,
	}

	for _, r := range revisions[1:] {
		s.With = append(s.With, r.assigned())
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

// isKata reports whether a name refers to the rollout of a KataConfig. The kata agent carries out those rollouts, so
// they never share a slot with the node agent's revisions.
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
	isRepeated := previous.Revision == r.Revision && !r.reverting()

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

// haltedAs returns a halted rollout that has the same content as the given revision under another ID, or nil. Only the
// nodes can tell that the content is the same, and those that never saw the halted revision report it as new. The
// revision counts as a repeat if at least as many nodes report a repeat as report new content.
func (p planner) haltedAs(r *revision) *revision {
	for _, other := range p.revisions {
		repeated := other.config == r.config && slices.Contains(other.repeatIDs, r.Revision)
		if repeated && other.halted() && !r.halted() && other.asRepeat >= r.asNew {
			return other
		}
	}

	return nil
}

// awaitFailedNodes returns an error while a node on which an earlier update failed has not reported the given revision.
// That node should try the fix first. If a faster agent took the first slot, each attempt at a fix would disturb
// another node.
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
