package rollout

import (
	"cmp"
	"errors"
	"fmt"
	"math/bits"
	"slices"
	"strings"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/tlspu/keel/api/v1alpha1"
)

// maxPostponed bounds RolloutProgress.Postponed. The oldest entries are dropped.
const maxPostponed = 100

// maxDrainBackoff is the longest pause between two drains of a node.
const maxDrainBackoff = 4 * time.Hour

// A new node that fails to apply its NodeConfigs waits minJoinBackoff before its next attempt. The
// wait doubles with each failure, up to maxJoinBackoff.
const (
	minJoinBackoff = 15 * time.Second
	maxJoinBackoff = time.Hour
)

// revision tracks the rollout of one version of a NodeConfig's content. A NodeConfig can have several such rollouts at
// once, because agents see a change to a ConfigMap at different times.
type revision struct {
	v1alpha1.RolloutProgress
	config *v1alpha1.NodeConfig

	reported bool    // some node reports this as its update revision
	verified bool    // some node has passed the checks with this revision, and is still healthy
	waiting  []*Node // the nodes that need a slot for this revision
	updating []*Node
	updated  []*Node // the nodes that this rollout has changed

	// asNew counts the nodes that report the content under this revision's ID, and asRepeat counts those that report it
	// under another ID. Nodes with the startup taint are not counted.
	asNew    int
	asRepeat int
	// repeatIDs lists all those other IDs. RepeatedAs is not enough, because it holds only one ID, which any node can
	// overwrite.
	repeatIDs []string
	// corrected is true if a node on which this revision failed now has different content to try.
	corrected bool

	// verification is the record of an earlier, completed rollout of this revision, or nil.
	verification *v1alpha1.VerifiedRevision

	active  []string // what each node of the wave is doing
	joining []string // what each joining node is doing; those nodes belong to no wave
	blocked error    // why the first waiting node got no slot
	// combinedWith names the other NodeConfigs that may share the blame for the first failure.
	combinedWith []string
	// repeats is the halted rollout that has the same content as this one, or nil.
	repeats *revision
}

func (r *revision) spec() *v1alpha1.Rollout { return r.config.Spec.Rollout }
func (r *revision) halted() bool {
	return r.Undo != nil || int64(len(r.Failures)) > r.spec().MaxFailed
}
func (r *revision) paused() bool {
	return r.spec().Paused || r.config.Spec.Suspend
}

// idle reports whether no node has finished an update within the progress deadline.
func (r *revision) idle(now time.Time) bool {
	return r.LastProgressTime == nil || now.Sub(r.LastProgressTime.Time) > r.spec().ProgressDeadline()
}

// reverting reports whether the updated nodes must roll back.
func (r *revision) reverting() bool {
	automatic := r.halted() && r.spec().OnFailure == v1alpha1.OnFailureRollback
	return automatic || r.Undo != nil
}

// observe adds n to the rollout's waiting, updating, updated or failed nodes, according to the
// report of its agent. A node can report anything, so a success or failure affects other nodes only
// if the controller had told the node to update.
func (r *revision) observe(n *Node, report v1alpha1.NodeRollout, selected bool, now time.Time) {
	r.reported = true

	isNewer := report.ObservedGeneration > r.ObservedGeneration
	if isNewer && report.ObservedGeneration <= r.config.Generation {
		r.ObservedGeneration = report.ObservedGeneration
		r.ObservedTime = metav1.NewTime(now)
	}

	r.Leaving = report.Leaving && r.config.Spec.Prune
	r.countIdentity(n, report)

	slot := n.State.AcceptedSlot(r.NodeConfig)
	answersSlot := r.isIn(slot)

	switch {
	case report.Phase == v1alpha1.PhaseRolledBack && slot.Rollback && indexOf(r.Failures, n.Name) >= 0:
		// The node was told to roll back because of a failure that is already recorded. Keep that failure's message.
	case failed(report) && answersSlot && slot.Purpose != v1alpha1.PurposeJoin:
		r.fail(v1alpha1.NodeIssue{Node: n.Name, Message: report.Message}, now)
	case report.Phase == v1alpha1.PhaseUpdating && answersSlot:
		r.updating = append(r.updating, n)
	case !selected:
		return
	case report.Phase == v1alpha1.PhaseWaiting:
		r.waiting = append(r.waiting, n)

		// The update has missed its deadline, but the agent has since rolled it back, and does not blame this revision.
		if answersSlot && (report.Retry != "" || len(report.Awaits) > 0) {
			r.Failures = slices.DeleteFunc(r.Failures, func(f v1alpha1.NodeIssue) bool { return f.UnconfirmedBy == n.UID })
		}
	case report.Phase == v1alpha1.PhaseUpdated && r.Undo != nil:
		if n.CanUndo(r.config) {
			r.updated = append(r.updated, n)
		}
	case report.Phase == v1alpha1.PhaseUpdated && answersSlot:
		r.verified = r.verified || r.passedOn(n)
		if min(report.SlotID, slot.ID) >= r.FirstSlotID {
			r.updated = append(r.updated, n)
		}
	}
}

func failed(report v1alpha1.NodeRollout) bool {
	return report.Phase == v1alpha1.PhaseRolledBack || report.Phase == v1alpha1.PhaseFailed
}

// countIdentity counts whether n knows this rollout's content under its original revision ID
// (r.asNew) or under a later one (r.asRepeat). The same content can get a new ID, for example after
// a Secret got a new annotation.
func (r *revision) countIdentity(n *Node, report v1alpha1.NodeRollout) {
	switch {
	case n.Starting: // a new node has seen no earlier revision to compare with
	case report.UpdateRevision == r.Revision:
		r.asNew++
	default:
		r.RepeatedAs = report.UpdateRevision
		r.asRepeat++

		if !slices.Contains(r.repeatIDs, report.UpdateRevision) {
			r.repeatIDs = append(r.repeatIDs, report.UpdateRevision)
		}
	}
}

// passedOn reports whether an updated node is evidence that the revision works.
func (r *revision) passedOn(n *Node) bool {
	report := n.Report(r.config)
	working := n.healthy() && !n.AgentDown && report.Error == ""

	return working && !report.Unverified && indexOf(r.Failures, n.Name) < 0
}

// fail adds a node to the rollout's failures, unless the rollout has already halted. If the node is
// already listed, fail only replaces its message.
func (r *revision) fail(failure v1alpha1.NodeIssue, now time.Time) {
	// The newer message wins, because the agent's own report says more than an earlier "deadline
	// missed".
	i := indexOf(r.Failures, failure.Node)

	switch {
	case i < 0 && !r.halted():
		failure.Time = metav1.NewTime(now)
		r.Failures = append(r.Failures, failure)
	case i < 0:
	case failure.UnconfirmedBy == "" || r.Failures[i].UnconfirmedBy != "": // no inference replaces the agent's verdict
		failure.Time = r.Failures[i].Time
		r.Failures[i] = failure
	}
}

// unconfirmed returns a failure that the controller has inferred, without a report of the node's agent.
func unconfirmed(node string, uid types.UID, message string) v1alpha1.NodeIssue {
	return v1alpha1.NodeIssue{Node: node, UnconfirmedBy: uid, Message: message}
}

// addActivity records what a node is doing for its update, for the rollout's status message.
func (r *revision) addActivity(activity string, isJoining bool) {
	if isJoining {
		r.joining = append(r.joining, activity)
	} else {
		r.active = append(r.active, activity)
	}
}

// postpone moves a node to the end of the queue for update slots, and returns its entry in r.Postponed.
func (r *revision) postpone(node, message string, now time.Time) *v1alpha1.NodeIssue {
	issue := v1alpha1.NodeIssue{Node: node, Message: message, Time: metav1.NewTime(now)}

	if i := indexOf(r.Postponed, node); i >= 0 {
		issue.FailedDrains = r.Postponed[i].FailedDrains
		issue.FailedJoins = r.Postponed[i].FailedJoins
		r.Postponed = slices.Delete(r.Postponed, i, i+1)
	}

	r.Postponed = append(r.Postponed, issue)
	r.Postponed = r.Postponed[max(0, len(r.Postponed)-maxPostponed):]

	return &r.Postponed[len(r.Postponed)-1]
}

// nextAttempt returns the earliest time at which a postponed node gets another slot. The pause doubles with each failed
// update of a newly joining node. It quadruples with each failed drain, because every drain takes the node out of
// service for a while.
func nextAttempt(issue v1alpha1.NodeIssue) time.Time {
	pause := acceptTimeout
	if issue.FailedJoins > 0 {
		pause = minJoinBackoff
	}

	for range issue.FailedJoins - 1 {
		pause = min(2*pause, maxJoinBackoff)
	}

	for range issue.FailedDrains - 1 {
		pause = min(4*pause, maxDrainBackoff)
	}

	return issue.Time.Add(pause)
}

// stalledOn detects a rollout that is stuck because no node is updating and none of the waiting
// nodes could be drained. It returns the drain failure of the first waiting node, or nil if the
// rollout is not stuck.
func (r *revision) stalledOn() *v1alpha1.NodeIssue {
	if len(r.waiting) == 0 || len(r.updating) > 0 || r.paused() {
		return nil
	}

	for _, n := range r.waiting {
		i := indexOf(r.Postponed, n.Name)
		if i < 0 || r.Postponed[i].FailedDrains == 0 {
			return nil
		}
	}

	return &r.Postponed[indexOf(r.Postponed, r.waiting[0].Name)]
}

func indexOf(issues []v1alpha1.NodeIssue, node string) int {
	return slices.IndexFunc(issues, func(i v1alpha1.NodeIssue) bool { return i.Node == node })
}

// candidates returns the nodes that need permission to update now: the waiting nodes, or the updated nodes if the
// rollout is being rolled back.
func (r *revision) candidates() []*Node {
	switch {
	case r.Undo != nil && !r.config.Spec.Suspend:
		// An undo proceeds even if the rollout is paused, because an operator may well have paused it first.
		return r.updated
	case r.paused():
		return nil
	case r.reverting():
		return r.revertible()
	case r.halted():
		return nil
	}

	return r.waiting
}

// revertible returns the updated nodes that a rollback concerns. An automatic one spares a node on which the revision
// has replaced another NodeConfig, because that node would be left with neither.
func (r *revision) revertible() []*Node {
	return slices.DeleteFunc(slices.Clone(r.updated), func(n *Node) bool { return r.Undo == nil && n.Report(r.config).Replaces })
}

// failedBefore reports whether the node's last update of this NodeConfig failed. The agent's word
// counts only if the controller has ever let the node update that NodeConfig.
func (r *revision) failedBefore(n *Node) bool {
	return n.Report(r.config).FailedBefore && n.State.AcceptedSlot(r.NodeConfig).ID != 0
}

// isRetriedOn reports whether a node has rolled this revision back and wants another attempt. An agent does that if the
// revision was probably not at fault, for example because a registry was down.
func (r *revision) isRetriedOn(n *Node) bool {
	return r.failedBefore(n) && r.isIn(n.State.AcceptedSlot(r.NodeConfig)) && !r.halted()
}

// awaitedRetry returns a node that wants another attempt but whose health checks still fail, or nil. The revision may
// be the cause after all, so no other node gets the revision in the meantime.
func (r *revision) awaitedRetry() *Node {
	for _, n := range r.waiting {
		if r.isRetriedOn(n) && n.Report(r.config).Unhealthy {
			return n
		}
	}

	return nil
}

// describeUnverified returns text for the rollout's status that explains why it does not speed up:
// nodes have updated, but the health checks could not confirm on any of them that the revision
// works. It returns "" if that is not the case.
func (r *revision) describeUnverified() string {
	for _, n := range r.updated {
		if report := n.Report(r.config); report.Unverified && !r.verified {
			return "; the waves do not grow, because " + n.Name + " could not verify the " +
				"revision: " + cmp.Or(report.Message, "it was unhealthy")
		}
	}

	return ""
}

// wave returns the number of the rollout's current step, and how many more nodes must update
// successfully to complete it. The steps have 1, 2, 4, ... nodes. New nodes that had no workloads
// during their update are not counted.
func (r *revision) wave() (number, remaining int) {
	passed := 0
	for _, n := range r.updated {
		wasEmpty := r.hasJoined(n) || n.State.AcceptedSlot(r.NodeConfig).Starting
		if r.passedOn(n) && !wasEmpty {
			passed++
		}
	}

	return waveAfter(passed)
}

// waveAfter returns the number of the current wave and how many nodes remain in it, given how many nodes have passed
// their health checks. For example, after 4 nodes the rollout is in wave 3, and 3 nodes remain.
func waveAfter(passed int) (number, remaining int) {
	// Each wave is twice as large as the one before, so waves 1 to n have 2^n - 1 nodes.
	number = bits.Len(uint(passed + 1))
	return number, (1 << number) - 1 - passed
}

// summarize sets the State and Message fields of the rollout's status.
func (r *revision) summarize(now time.Time) {
	wave, _ := r.wave()
	stalled := r.stalledOn()

	switch {
	case r.halted():
		r.State = v1alpha1.RolloutHalted
		r.Message = r.describeHalt()
	case r.repeats != nil:
		r.State = v1alpha1.RolloutHalted
		r.Message = fmt.Sprintf("this revision has the same content as revision %s, which has halted: %s",
			r.repeats.Revision, r.repeats.describeHalt())
	case stalled != nil:
		r.State = v1alpha1.RolloutStalled
		r.Message = describePostponed(*stalled)
	case r.awaitedRetry() != nil && r.blocked != nil && r.idle(now):
		r.State = v1alpha1.RolloutStalled
		r.Message = r.blocked.Error()
	case len(r.active) == 0 && errors.As(r.blocked, new(stallError)):
		r.State = v1alpha1.RolloutStalled
		r.Message = r.blocked.Error()
	case len(r.active) > 0:
		r.State = v1alpha1.RolloutProgressing
		r.Message = fmt.Sprintf("wave %d: %s", wave, abbreviate(r.active)) + r.describeUnverified()
	case len(r.joining) > 0:
		r.State = v1alpha1.RolloutProgressing
		r.Message = "new nodes: " + abbreviate(r.joining)
	case len(r.waiting) == 0 && r.blocked == nil:
		r.State = v1alpha1.RolloutFinished
		r.Message = fmt.Sprintf("%d nodes failed, which maxFailed allows", len(r.Failures))
	case r.config.Spec.Suspend:
		r.State = v1alpha1.RolloutPaused
		r.Message = "spec.suspend is true"
	case r.paused():
		r.State = v1alpha1.RolloutPaused
		r.Message = "spec.rollout.paused is true"
	default:
		r.State = v1alpha1.RolloutBlocked
		r.Message = fmt.Sprint(r.blocked)
	}
}

// describeHalt returns the status message of a halted rollout. The message gives the cause, the number of nodes that
// have yet to roll back, and the new nodes that are kept waiting.
func (r *revision) describeHalt() string {
	var parts []string

	if r.Undo != nil {
		parts = append(parts, "revision "+r.Revision+" is undone")
	}
	if len(r.Failures) > 0 {
		parts = append(parts, r.Failures[0].Node+": "+r.Failures[0].Message)
	}
	if len(r.combinedWith) > 0 {
		parts = append(parts, fmt.Sprintf("the cause may be the combination of %s with %s, which that node has just got",
			r.NodeConfig, abbreviate(r.combinedWith)))
	}
	if len(r.Failures) > 0 && r.LostNode != nil {
		parts = append(parts, "the deleted node "+r.LostNode.Name+" had failed too")
	}
	if len(r.Failures) > 1 {
		parts = append(parts, fmt.Sprintf("%d nodes failed in total", len(r.Failures)))
	}

	revertible := len(r.revertible())
	if kept := len(r.updated) - revertible; r.reverting() && kept > 0 {
		parts = append(parts, fmt.Sprintf("%d nodes keep the revision, which has replaced another NodeConfig there: revert the commit", kept))
	}

	if r.reverting() && revertible > 0 {
		remaining := fmt.Sprintf("%d updated nodes have yet to roll back", revertible)
		if r.blocked != nil && len(r.active) == 0 {
			remaining += ": " + r.blocked.Error()
		}

		parts = append(parts, remaining)
	}

	var starting []string
	for _, n := range r.waiting {
		if n.Starting {
			starting = append(starting, n.Name)
		}
	}

	if len(starting) > 0 {
		parts = append(parts, "new nodes wait under their startup taint: "+abbreviate(starting))
	}

	return strings.Join(parts, "; ")
}

func describePostponed(issue v1alpha1.NodeIssue) string {
	return fmt.Sprintf("%s is postponed because %s; its next slot is at %s",
		issue.Node, issue.Message, nextAttempt(issue).UTC().Format(time.RFC3339))
}

// abbreviate joins the first few items for a message.
func abbreviate(items []string) string {
	const limit = 3
	if len(items) > limit {
		return fmt.Sprintf("%s and %d more", strings.Join(items[:limit], ", "), len(items)-limit)
	}

	return strings.Join(items, ", ")
}
