package rollout

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/tlspu/keel/api/v1alpha1"
)

// sharing returns a world in which c0, c1 and c2 have passed their canaries, and the node that is the first to get
// all three.
func sharing(t *testing.T) (w *world, node int) {
	w = newWorld(12, "100%")
	w.commit(v1alpha1.Rollout{}, "good", "good", "good")
	expect(t, w.wave(), "0 1 2")

	assigned := w.step()
	expect(t, len(assigned), "1")

	node = assigned[0]
	w.accept(node)

	return w, node
}

// runFailing is like run, but an update fails if the given function says so. It returns the nodes of the failures.
func (w *world) runFailing(fails func(node int) bool) (failed []int) {
	for assigned := w.step(); len(assigned) > 0; assigned = w.step() {
		for _, i := range assigned {
			w.accept(i)

			isFailure := fails(i)
			if isFailure {
				failed = append(failed, i)
			}

			w.finish(i, isFailure)
		}
	}

	return failed
}

// gets reports whether a node has a NodeConfig, or is being updated to it.
func (w *world) gets(node int, name string) bool {
	phase := w.states[node].Status.Rollouts[name].Phase

	return phase == v1alpha1.PhaseUpdated || phase == v1alpha1.PhaseUpdating
}

func TestSharedSlot_haltsOnlyWhatFailsAlone(t *testing.T) {
	w, node := sharing(t)
	w.finish(node, true)

	failed := w.runFailing(func(i int) bool {
		isCulprit := i == node && w.states[i].Spec.Slot.Covers("c2")
		if isCulprit {
			expect(t, w.lastSlot(i), "Canary c2")
			w.editReport(i, "c2", func(r *v1alpha1.NodeRollout) { r.OwnFault = true })
		}

		return isCulprit
	})

	expect(t, len(failed), "1")
	expect(t, w.progress("c2"), "Halted: n00.: kubelet crashed")
	expect(t, w.nodesIn("c2", v1alpha1.PhaseUpdated), "1")
	expect(t, w.nodesIn("c0", v1alpha1.PhaseUpdated), "12")
	expect(t, w.nodesIn("c1", v1alpha1.PhaseUpdated), "12")
}

func TestSharedSlot_thatMissesItsDeadlineHaltsNothingOnceItIsRolledBack(t *testing.T) {
	w, node := sharing(t)

	w.now = w.now.Add(time.Hour)
	w.step()
	expect(t, w.progress("c2"), "Halted: .*did not finish.*")

	w.finish(node, true)
	w.run()
	expect(t, w.policy.Status.Rollouts, "")
}

func TestSharedSlot_goesOnOneAtATimeOnceItsDeadNodeIsDeleted(t *testing.T) {
	w, node := sharing(t)

	w.lose(node)
	w.now = w.now.Add(time.Hour)
	w.run()
	expect(t, w.progress("c2"), "Halted: .*did not finish.*")

	w.deleteNode(node)
	w.collectGarbage()

	for _, i := range w.step() {
		expect(t, w.lastSlot(i), "Canary c.")
	}

	w.run()
	expect(t, w.policy.Status.Rollouts, "")
}

func TestLostNode_isFollowedByASingleNode(t *testing.T) {
	w := newWorld(16, "100%")
	w.apply("a", "good", v1alpha1.Rollout{})
	w.wave()
	w.wave()
	w.wave()
	w.accept(w.step()[0])
	w.lose(7)

	w.now = w.now.Add(time.Hour)
	expect(t, w.step(), "")

	w.now = w.now.Add(time.Hour)
	w.deleteNode(7)
	w.collectGarbage()
	expect(t, w.run(), "1 7")
}

func TestDeletedNode_doesNotLiftItsAgentsVerdict(t *testing.T) {
	w := newWorld(3, "100%")
	w.apply("a", "bad", v1alpha1.Rollout{})
	w.deleteNode(w.run()[0] - 1)

	expect(t, w.step(), "")
	expect(t, w.progress("a"), "Halted: n000: kubelet crashed")
}

func TestCombination_thatClashesReachesOneNode(t *testing.T) {
	w := newWorld(12, "100%")
	w.commit(v1alpha1.Rollout{}, "good", "good")

	failed := w.runFailing(func(i int) bool { return w.gets(i, "c0") && w.gets(i, "c1") })
	expect(t, len(slices.Compact(failed)), "1")

	halted, stalled := "c1", "c0"
	if Progress(w.policy, w.config("c0")).Is(v1alpha1.RolloutHalted) {
		halted, stalled = stalled, halted
	}

	expect(t, w.progress(halted), "Halted: .*the combination of "+halted+" with "+stalled+".*")
	expect(t, w.progress(stalled), "Stalled: n00. has "+halted+", which has failed together with "+stalled+": .*")

	// The node that has the halted revision gets its correction before the other NodeConfig.
	w.apply(halted, "corrected", v1alpha1.Rollout{})

	w.runFailing(func(i int) bool {
		isCorrected := w.states[i].Spec.Slot.Covers(halted) || w.states[i].Status.Rollouts[halted].CurrentRevision != "good"
		if !isCorrected {
			t.Errorf("%s gets the combination", nodeName(i))
		}

		return false
	})

	expect(t, w.nodesIn(stalled, v1alpha1.PhaseUpdated), "12")
}

func TestRefusedCheckPod_stallsOnOneNodeUntilItRuns(t *testing.T) {
	w := newWorld(3, "100%")
	w.apply("a", "good", v1alpha1.Rollout{})
	w.accept(w.step()[0])

	w.editReport(0, "a", func(r *v1alpha1.NodeRollout) {
		r.Phase = v1alpha1.PhaseWaiting
		r.Retry = v1alpha1.RetryUntested
		r.Message = "a webhook"
	})

	expect(t, w.step(), "")
	expect(t, w.progress("a"), "Stalled: n000: a webhook")

	w.now = w.now.Add(acceptTimeout)
	expect(t, w.wave(), "0")
	expect(t, w.wave(), "1 2")
}

func TestRetry_needsAnEarlierSlot(t *testing.T) {
	w := newWorld(3, "100%")
	w.apply("a", "good", v1alpha1.Rollout{})
	w.report(2)
	w.editReport(2, "a", func(r *v1alpha1.NodeRollout) { r.Retry = v1alpha1.RetrySuspected })

	expect(t, w.step(), "0")
}

func TestClash_lastsUntilTheOtherNodeConfigIsPruned(t *testing.T) {
	p := planner{decider: new(decider)}
	r := new(revision)
	r.Clashes = []v1alpha1.SlotRevision{{NodeConfig: "deleted", Revision: "1"}}

	n := &Node{Name: "n", State: new(v1alpha1.NodeState)}
	n.State.Status.Rollouts = map[string]v1alpha1.NodeRollout{"deleted": {Leaving: true, Phase: v1alpha1.PhaseWaiting}}
	expect(t, fmt.Sprint(p.checkClashes(r, n, nil)), "n must update deleted first, .*")

	clear(n.State.Status.Rollouts)
	expect(t, p.checkClashes(r, n, nil) != nil, "false")
}

func TestOwnFault_holdsNoOtherNodeConfigBack(t *testing.T) {
	w := newWorld(4, "100%")
	w.commit(v1alpha1.Rollout{}, "good", "good")
	w.wave()

	// The canary of c1 gets c0, which fails its own health check there.
	expect(t, w.step(), "1")
	w.accept(1)
	w.finish(1, true)
	w.editReport(1, "c0", func(r *v1alpha1.NodeRollout) { r.OwnFault = true })
	w.run()

	expect(t, w.nodesIn("c1", v1alpha1.PhaseUpdated), "4")
}
