package rollout

import (
	"testing"
	"time"

	"k8s.io/apimachinery/pkg/labels"

	"github.com/tlspu/keel/api/v1alpha1"
)

// controlPlaneWorld has no budget to speak of. Its first nodes are the control plane.
func controlPlaneWorld(members, workers int) *world {
	w := newWorld(members+workers, "100%")

	for i := range members {
		w.editNode(i, func(n *Node) {
			n.Labels = labels.Set{controlPlaneLabel: ""}
			n.Components = map[string]bool{etcd: true, "kube-scheduler": true}
		})
	}

	return w
}

func TestControlPlane_goesLastAndOneAtATime(t *testing.T) {
	w := controlPlaneWorld(3, 2)
	w.apply("a", "good", v1alpha1.Rollout{})

	for _, want := range []string{"3", "4", "0", "1", "2"} {
		expect(t, w.step(), want)
		w.accept(w.step()[0])
		expect(t, w.step(), "")
		w.finish(nodeIndex("n"+want), false)
	}
}

func TestControlPlane_waitsOnlyForWorkersThatCanUpdate(t *testing.T) {
	w := controlPlaneWorld(2, 2)
	w.lose(2)
	w.unreachable = append(w.unreachable, 3)
	w.apply("a", "good", v1alpha1.Rollout{})

	expect(t, w.step(), "")
	expect(t, w.progress("a"), ".*after the workers, such as n003, which has not finished yet")

	w.now = w.now.Add(acceptTimeout)
	expect(t, w.step(), "0")
}

func TestControlPlane_withAnUnhealthyMember(t *testing.T) {
	next := func(w *world) { w.apply("a", "next", v1alpha1.Rollout{}) }

	for name, tt := range map[string]struct {
		down   map[int]string
		change func(*world)
		want   string
	}{
		"only itself":            {map[int]string{1: "kube-scheduler"}, next, "1"},
		"one of two broken ones": {map[int]string{1: "kube-scheduler", 2: "kube-scheduler"}, next, "1"},
		"the one without a vote": {map[int]string{1: "kube-scheduler", 2: etcd}, next, "2"},
		"an undo":                {map[int]string{1: etcd}, func(w *world) { w.undo("a") }, "0"},
		"a missing pod": {nil, func(w *world) {
			delete(w.nodes[2].Components, "kube-scheduler")
			next(w)
		}, "2"},
	} {
		t.Run(name, func(t *testing.T) {
			w := controlPlaneWorld(3, 0)
			w.apply("a", "good", v1alpha1.Rollout{})
			w.run()

			for i, component := range tt.down {
				w.nodes[i].Components[component] = false
			}

			tt.change(w)
			expect(t, w.step(), tt.want)
		})
	}
}

func TestOnlyControlPlaneNode_updatesAlone(t *testing.T) {
	w := controlPlaneWorld(1, 1)
	w.apply("a", "good", v1alpha1.Rollout{})
	w.wave()
	w.accept(w.step()[0])

	w.apply("b", "good", v1alpha1.Rollout{})
	expect(t, w.step(), "")

	w.finish(0, false)
	expect(t, w.step(), "1")
}

func TestOutage_holdsTheRolloutUntilTheSameNodeHasTriedAgain(t *testing.T) {
	w := newWorld(3, "100%")
	w.apply("a", "good", v1alpha1.Rollout{})
	w.accept(w.step()[0])

	w.editReport(0, "a", func(r *v1alpha1.NodeRollout) {
		r.Phase = v1alpha1.PhaseWaiting
		r.Message = "the registry is down"
		r.FailedBefore = true
		r.Unhealthy = true
	})

	expect(t, w.step(), "")
	expect(t, w.progress("a"), "Blocked: n000: the registry is down")

	w.now = w.now.Add(time.Hour)
	w.step()
	expect(t, w.progress("a"), "Stalled: n000: the registry is down")

	w.editReport(0, "a", func(r *v1alpha1.NodeRollout) { r.Unhealthy = false })
	expect(t, w.step(), "0")
}

func TestUnverifiedNode_isNamedInTheStatus(t *testing.T) {
	w := newWorld(3, "100%")
	w.apply("a", "good", v1alpha1.Rollout{})

	w.editReport(w.wave()[0], "a", func(r *v1alpha1.NodeRollout) {
		r.Unverified = true
		r.Message = "a quota"
	})

	expect(t, w.step(), "1")
	expect(t, w.progress("a"), ".*the waves do not grow, because n000 could not verify the revision: a quota")
}

func TestControlPlane_waitsForAWorkerThatIsTooBusyToReport(t *testing.T) {
	w := controlPlaneWorld(3, 1)
	w.apply("a", "good", v1alpha1.Rollout{})
	expect(t, w.step(), "3")
	w.accept(3)

	w.unreachable = append(w.unreachable, 3)
	w.apply("b", "other", v1alpha1.Rollout{})
	expect(t, w.step(), "")

	w.now = w.now.Add(acceptTimeout)
	expect(t, w.step(), "")
}
