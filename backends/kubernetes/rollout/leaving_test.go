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
