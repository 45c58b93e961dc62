package rollout

import (
	"testing"

	"github.com/tlspu/keel/api/v1alpha1"
)

// replacing returns a world of one node, on which the pruning of "old" waits for the given revisions of c0, c1 and so on.
func replacing(spec v1alpha1.Rollout, revisions ...string) *world {
	w := newWorld(1, "1")
	w.apply("old", "leaving", spec)
	w.config("old").Spec.Prune = true
	w.commit(v1alpha1.Rollout{}, revisions...)
	w.report(0)

	w.editReport(0, "old", func(r *v1alpha1.NodeRollout) {
		r.Leaving = true
		r.Message = "not pruned"
		r.Awaits = []string{"c0", "c1"}[:len(revisions)]
	})

	return w
}

func TestPruning_sharesTheSlotOfAllThatItWaitsFor(t *testing.T) {
	w := replacing(drain, "good", "good")
	expect(t, w.step(), "") // more deletions may follow

	w.now = w.now.Add(deletionDelay)
	expect(t, w.step(), "0")
	expect(t, w.lastSlot(0), "Canary c0 c1 old")
	expect(t, w.states[0].Spec.Slot.Disruption, "Drain")
}

func TestPruning_getsNoSlotWithoutThem(t *testing.T) {
	w := replacing(v1alpha1.Rollout{}, "good", "good")
	w.config("c1").Spec.Rollout.Paused = true

	w.step()
	w.now = w.now.Add(deletionDelay)

	expect(t, w.wave(), "0")
	expect(t, w.lastSlot(0), "Canary c0")
	expect(t, w.step(), "")
	expect(t, w.progress("old"), "Blocked: n000: not pruned")
}

func TestPruning_losesItsSlotIfItMustNowWait(t *testing.T) {
	w := replacing(v1alpha1.Rollout{})
	expect(t, w.step(), "0")

	w.editReport(0, "old", func(r *v1alpha1.NodeRollout) { r.Awaits = []string{"new"} })
	expect(t, w.step(), "")
}

func TestPruning_thatCameLateHasACanaryToo(t *testing.T) {
	w := newWorld(3, "100%")
	w.commit(v1alpha1.Rollout{}, "good")
	w.wave()

	w.apply("old", "leaving", v1alpha1.Rollout{})
	w.config("old").Spec.Prune = true

	for i := range w.nodes {
		w.report(i)
		w.editReport(i, "old", func(r *v1alpha1.NodeRollout) {
			r.Leaving = true

			if i > 0 {
				r.Awaits = []string{"c0"}
			}
		})
	}

	expect(t, len(w.step()), "1")
}

func TestAutomaticRollback_sparesAReplacement(t *testing.T) {
	w := newWorld(3, "100%")
	w.apply("a", "good", v1alpha1.Rollout{OnFailure: v1alpha1.OnFailureRollback})
	w.wave()
	w.editReport(0, "a", func(r *v1alpha1.NodeRollout) { r.Replaces = true })

	w.runFailing(func(int) bool { return true })

	expect(t, w.nodesIn("a", v1alpha1.PhaseUpdated), "1")
	expect(t, w.progress("a"), "Halted: .*1 nodes keep the revision.*")
}
