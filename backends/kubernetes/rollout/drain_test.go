package rollout

import (
	"testing"
	"time"

	"github.com/tlspu/keel/api/v1alpha1"
)

func TestRebootWaitsUntilTheNodeIsEmptyAgain(t *testing.T) {
	w := newWorld(1, "1")
	w.apply("a", "good", v1alpha1.Rollout{Disruption: v1alpha1.DisruptionReboot})
	w.accept(w.step()[0])

	clear(w.drains) // as the drainer does once a drain has ended
	w.editNode(0, func(n *Node) { n.Cordoned = false })
	w.blocked["n000"] = true
	w.editReport(0, "a", func(r *v1alpha1.NodeRollout) { r.RebootRequest = 7 })
	w.step()

	expect(t, w.states[0].Spec.ConfirmedReboot, "0")
	expect(t, w.progress("a"), "Progressing: .*draining n000 before its reboot .pod default/db.*")

	w.blocked["n000"] = false
	w.step()
	expect(t, w.states[0].Spec.ConfirmedReboot, "7")
}

func TestDrainThatCannotFinishBacksOff(t *testing.T) {
	w := newWorld(1, "1")
	w.blocked["n000"] = true
	w.apply("a", "good", drain)

	for range 24 * 60 {
		w.step()
		w.now = w.now.Add(time.Minute)
	}

	expect(t, w.policy.Status.LastSlotID, "10") // drains in a day
	expect(t, w.progress("a"), "Stalled: n000 is postponed because its drain timed out: pod default/db.*")
}

func TestNodeIsProtectedDuringItsUpdate(t *testing.T) {
	w := newWorld(2, "1")
	w.editNode(0, func(n *Node) { n.Leaving = true })
	w.apply("a", "good", v1alpha1.Rollout{})

	expect(t, w.step(), "1")
	expect(t, w.leftovers(), "slot n001 protection n001")

	w.wave()
	w.step()
	expect(t, w.leftovers(), "")
	expect(t, w.progress("a"), "Blocked: n000 is being removed from the cluster")
}
