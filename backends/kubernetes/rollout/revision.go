package rollout

import (
	"cmp"
	"fmt"
	"math/bits"
	"slices"
	"strings"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tlspu/keel/api/v1alpha1"
)

// maxPostponed bounds RolloutProgress.Postponed. The oldest entries are dropped.
const maxPostponed = 100

// revision is the rollout of one revision of a NodeConfig. Agents see a change to a
// ConfigMap at different times, so a NodeConfig can have several.
type revision struct {
	v1alpha1.RolloutProgress
	config *v1alpha1.NodeConfig

	reported bool    // some node has it as its update revision
	proven   bool    // some Ready node runs it
	waiting  []*Node // need a grant for it
	updating []*Node
	updated  []*Node // were changed by this rollout

	active  []string // what each node with a slot is doing
	blocked error    // why the first waiting node got no slot
}

func (r *revision) spec() *v1alpha1.Rollout { return r.config.Spec.Rollout }
func (r *revision) halted() bool {
	return int64(len(r.Failures)) > r.spec().MaxFailed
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
	return r.halted() && r.spec().OnFailure == v1alpha1.OnFailureRollback
}

// observe adds a node's report on this revision.
func (r *revision) observe(n *Node, report v1alpha1.NodeRollout, selected bool, now time.Time) {
	r.reported = true

	if report.ObservedGeneration > r.ObservedGeneration {
		r.ObservedGeneration = report.ObservedGeneration
		r.ObservedTime = metav1.NewTime(now)
	}

	switch {
	case report.Phase == v1alpha1.PhaseRolledBack, report.Phase == v1alpha1.PhaseFailed:
		r.fail(n.Name, report.Message, now)
	case report.Phase == v1alpha1.PhaseUpdating:
		r.updating = append(r.updating, n)
	case !selected:
		return
	case report.Phase == v1alpha1.PhaseWaiting:
		r.waiting = append(r.waiting, n)
	case report.Phase == v1alpha1.PhaseUpdated:
		r.proven = r.proven || n.Ready
		if report.GrantID >= r.FirstGrantID {
			r.updated = append(r.updated, n)
		}
	}
}

// fail records a failed node. A later message replaces an earlier one, because the agent
// knows more than the deadline that it missed.
func (r *revision) fail(node, message string, now time.Time) {
	i := indexOf(r.Failures, node)
	if i >= 0 {
		r.Failures[i].Message = message
	} else if !r.halted() {
		r.Failures = append(r.Failures, v1alpha1.NodeIssue{Node: node, Message: message, Time: metav1.NewTime(now)})
	}
}

// postpone moves a node to the end of the queue.
func (r *revision) postpone(node, message string, now time.Time) {
	r.Postponed = slices.DeleteFunc(r.Postponed, func(i v1alpha1.NodeIssue) bool { return i.Node == node })
	r.Postponed = append(r.Postponed, v1alpha1.NodeIssue{Node: node, Message: message, Time: metav1.NewTime(now)})
	r.Postponed = r.Postponed[max(0, len(r.Postponed)-maxPostponed):]
}

func indexOf(issues []v1alpha1.NodeIssue, node string) int {
	return slices.IndexFunc(issues, func(i v1alpha1.NodeIssue) bool { return i.Node == node })
}

// candidates returns the nodes that need a grant now.
func (r *revision) candidates() []*Node {
	switch {
	case r.paused():
		return nil
	case r.reverting():
		return r.updated
	case r.halted():
		return nil
	}

	return r.waiting
}

// queue returns the candidates in the order of their turns. A node that failed before is
// the best test of a fix, and a NotReady node the worst, because it skips checks.
func (r *revision) queue() []*Node {
	queue := slices.Clone(r.candidates())
	rank := make(map[string]int, len(queue))
	for _, n := range queue {
		if n.Report(r.config).FailedBefore {
			rank[n.Name] = -1
		} else if !n.Ready {
			rank[n.Name] = 1
		}
	}

	for i, issue := range r.Postponed {
		rank[issue.Node] = 2 + i
	}

	slices.SortStableFunc(queue, func(a, b *Node) int { return cmp.Compare(rank[a.Name], rank[b.Name]) })
	return queue
}

// wave returns the number of the current wave, and how many of its 1, 2, 4... nodes have
// yet to pass.
func (r *revision) wave() (number, remaining int) {
	passed := 0
	for _, n := range r.updated {
		if n.Ready && indexOf(r.Failures, n.Name) < 0 {
			passed++
		}
	}

	// Each wave is twice as large as the one before, so waves 1 to n have 2^n - 1 nodes.
	number = bits.Len(uint(passed + 1))
	return number, (1 << number) - 1 - passed
}

// summarize sets State and Message.
func (r *revision) summarize() {
	wave, _ := r.wave()
	switch {
	case r.halted():
		r.State = v1alpha1.RolloutHalted
		r.Message = r.Failures[0].Node + ": " + r.Failures[0].Message
		if len(r.Failures) > 1 {
			r.Message += fmt.Sprintf("; %d nodes failed in total", len(r.Failures))
		}

		if r.reverting() && len(r.updated) > 0 {
			r.Message += fmt.Sprintf("; %d updated nodes have yet to roll back", len(r.updated))
			if r.blocked != nil && len(r.active) == 0 {
				r.Message += ": " + r.blocked.Error()
			}
		}
	case len(r.active) > 0:
		r.State = v1alpha1.RolloutProgressing
		r.Message = fmt.Sprintf("wave %d: %s", wave, abbreviate(r.active))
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

// abbreviate joins the first few items for a message.
func abbreviate(items []string) string {
	const limit = 3
	if len(items) > limit {
		return fmt.Sprintf("%s and %d more", strings.Join(items[:limit], ", "), len(items)-limit)
	}

	return strings.Join(items, ", ")
}
