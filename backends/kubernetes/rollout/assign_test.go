package rollout

import (
	"fmt"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/tlspu/keel/api/v1alpha1"
)

// finishedWorld has three nodes, a budget of one, and completed rollouts of NodeConfigs, oldest first.
func finishedWorld(names ...string) *world {
	w := newWorld(3, "1")

	for _, name := range names {
		w.apply(name, "good", v1alpha1.Rollout{})
		w.run()
		w.now = w.now.Add(time.Hour)
	}

	return w
}

// lastSlot describes the latest slot of a node.
func (w *world) lastSlot(i int) string {
	g := w.states[i].Spec.Slot
	text := string(g.Purpose)

	for _, assigned := range g.Revisions {
		text += " " + assigned.NodeConfig
	}

	return text
}

func TestNewNode_joinsInOneSlotOldestFirst(t *testing.T) {
	for tainted, want := range map[bool]string{true: "2", false: "1 1"} {
		w := finishedWorld("users", "app-data", "motd")
		w.addNewNode(tainted)
		w.addNewNode(tainted)

		expect(t, w.run(), want) // without the taint they have workloads, and keep to the budget
		expect(t, w.lastSlot(3), "Join users app-data motd")
		expect(t, w.policy.Status.Rollouts, "")
	}
}

func TestNewNode_waitsForAllItsReports(t *testing.T) {
	w := finishedWorld("users", "app-data")
	i := w.addNewNode(true)
	w.report(i)
	w.editState(i, func(s *v1alpha1.NodeState) { delete(s.Status.Rollouts, "users") })
	w.unreachable = []int{i}

	expect(t, w.step(), "")

	w.now = w.now.Add(acceptTimeout)
	expect(t, w.step(), "3")
}

func TestNewNode_faultsAreItsOwn(t *testing.T) {
	for name, fault := range map[string]func(*world){
		"deleted":     func(w *world) { w.deleteNode(3) },
		"unreachable": func(w *world) { w.lose(3) },
		"fails":       func(w *world) { w.finish(3, true) },
		"fails later": func(w *world) {
			w.finish(3, false)
			w.editReport(3, "a", func(r *v1alpha1.NodeRollout) { r.Error = "unit failed" })
		},
	} {
		t.Run(name, func(t *testing.T) {
			for _, tainted := range []bool{false, true} {
				w := finishedWorld("a")
				w.addNewNode(tainted)
				w.accept(w.step()[0])

				fault(w)
				w.step()
				w.now = w.now.Add(time.Hour)

				next := w.addNewNode(true)
				w.run()
				expect(t, w.states[next].Status.Rollouts["a"].Phase, "Updated")
			}
		})
	}
}

func TestNewNode_retriesWithBackoffAndThenSingly(t *testing.T) {
	w := finishedWorld("a", "b")
	w.addNewNode(true)

	for _, pause := range []time.Duration{minJoinBackoff, 2 * minJoinBackoff} {
		w.accept(w.step()[0])
		expect(t, w.lastSlot(3), "Join a b")
		w.finish(3, true)
		w.step()

		w.now = w.now.Add(pause - time.Second)
		expect(t, w.step(), "")
		expect(t, w.progress("a"), "Blocked: n003 is postponed because it failed to join: kubelet crashed.*")
		w.now = w.now.Add(time.Second)
	}

	expect(t, w.run(), "1 1")
}

func TestVerified_outlivesTheNodesButNoUndo(t *testing.T) {
	w := finishedWorld("a")
	for i := range 3 {
		w.deleteNode(i)
		w.addNewNode(true)
	}

	expect(t, w.run(), "3")

	w.undo("a")
	w.step()
	expect(t, w.policy.Status.Verified, "")
}

func TestOldNodeThatIsSelectedLater_hasACanary(t *testing.T) {
	w := finishedWorld("a")
	w.addNode()
	w.run()

	expect(t, w.lastSlot(3), "Canary a")
}

func TestJoinedNodes_widenNoWave(t *testing.T) {
	w := newWorld(8, "100%")
	w.apply("a", "good", v1alpha1.Rollout{})
	w.wave()
	w.addNewNode(true)
	w.addNewNode(true)

	for _, i := range w.step()[2:] {
		w.accept(i)
		w.finish(i, false)
	}

	expect(t, w.step(), "1 2")
}

func TestRepair(t *testing.T) {
	for name, tt := range map[string]struct {
		change func(*world)
		want   string
	}{
		"a correction":                 {func(w *world) { w.apply("b", "fixed", v1alpha1.Rollout{}) }, "1"},
		"an undo":                      {func(w *world) { w.undo("a") }, "0 1"},
		"an edit of what came earlier": {func(w *world) { w.apply("a", "next", v1alpha1.Rollout{}) }, ""},
		"another NodeConfig":           {func(w *world) { w.apply("c", "good", v1alpha1.Rollout{}) }, ""},
		"an undo despite a cordon": {func(w *world) {
			w.editNode(2, func(n *Node) { n.Cordoned = true })
			w.undo("a")
		}, "0 1"},
		"a reboot of the control plane": {func(w *world) {
			w.editNode(0, func(n *Node) { n.Labels = labels.Set{controlPlaneLabel: ""} })
			w.editNode(1, func(n *Node) { n.Labels = labels.Set{controlPlaneLabel: ""} })
			w.apply("b", "fixed", v1alpha1.Rollout{Disruption: v1alpha1.DisruptionReboot})
		}, "2"},
	} {
		t.Run(name, func(t *testing.T) {
			w := finishedWorld("a", "b")
			w.lose(0)
			tt.change(w)

			expect(t, w.step(), tt.want)
		})
	}
}

func TestRevert_isARepair(t *testing.T) {
	w := finishedWorld("a")
	w.apply("a", "next", v1alpha1.Rollout{})
	w.run()
	w.lose(w.addNode())
	w.apply("a", "good", v1alpha1.Rollout{})

	expect(t, w.run(), "1 1 1")
}

func TestUndoThatBreaksNodes_stopsAtTheBudget(t *testing.T) {
	w := finishedWorld("a")
	w.undo("a")
	w.lose(w.wave()[0])

	expect(t, w.step(), "")
}

func TestRepair_waitsForANodeThatReboots(t *testing.T) {
	w := finishedWorld("a")
	w.apply("b", "good", v1alpha1.Rollout{Disruption: v1alpha1.DisruptionReboot})
	w.accept(w.step()[0])
	w.lose(0)
	w.undo("a")
	expect(t, w.step(), "")

	w.now = w.now.Add(time.Hour)
	expect(t, w.step(), "1")
}

func TestReboot_isShared(t *testing.T) {
	for revision, want := range map[string]string{"good": "1 1 1", "bad": "1 1 1 1 1"} {
		w := newWorld(3, "1")
		w.apply("a", "good", v1alpha1.Rollout{Disruption: v1alpha1.DisruptionReboot})
		w.apply("b", revision, v1alpha1.Rollout{Disruption: v1alpha1.DisruptionReboot})
		w.apply("c", "good", v1alpha1.Rollout{Disruption: v1alpha1.DisruptionReboot, Paused: true})

		expect(t, w.run(), want)
		expect(t, w.nodesIn("a", v1alpha1.PhaseUpdated), "3")
		expect(t, w.lastSlot(2), map[string]string{"good": "Canary a b", "bad": "Canary a"}[revision])
	}
}

func TestReboot_isNotSharedOnceItIsDelivered(t *testing.T) {
	w := newWorld(1, "1")

	for _, name := range []string{"a", "b"} {
		w.apply(name, "good", v1alpha1.Rollout{Disruption: v1alpha1.DisruptionReboot})
		w.step()
	}

	expect(t, w.lastSlot(0), "Canary a")
}

// A rollback cannot revert a kernel.
func TestNodeThatStaysUnhealthy_staysCordoned(t *testing.T) {
	w := newWorld(2, "1")
	w.apply("a", "bad", drain)
	w.wave()

	for _, unhealthy := range []bool{true, false} {
		w.editReport(0, "a", func(r *v1alpha1.NodeRollout) { r.Unhealthy = unhealthy })
		w.step()
		expect(t, w.nodes[0].Cordoned, fmt.Sprint(unhealthy))
	}
}

func TestFirstCanary_avoidsTheControllerAndEmptyNodes(t *testing.T) {
	w := newWorld(3, "1")
	w.editNode(1, func(n *Node) { n.Starting = true })
	w.apply("a", "good", v1alpha1.Rollout{})

	slots := func() []v1alpha1.Slot {
		c := w.cluster()
		c.ControllerNode = nodeName(0)

		return Decide(c).Status.Slots
	}

	w.report(0)
	expect(t, slots(), "")

	w.report(1)
	w.report(2)
	expect(t, slots()[0].Node, "n002")
}

func TestVerified_withoutSlotsNeedsAllNodes(t *testing.T) {
	w := newWorld(2, "1")
	w.apply("renamed", "good", v1alpha1.Rollout{})

	for i, unreachable := range [][]int{{1}, nil} {
		w.unreachable = unreachable
		w.editReport(i, "renamed", func(r *v1alpha1.NodeRollout) { r.CurrentRevision = "good" })
		w.step()

		expect(t, len(w.policy.Status.Verified), fmt.Sprint(i))
	}
}

var reboot = v1alpha1.Rollout{Disruption: v1alpha1.DisruptionReboot}

func TestAnotherPool_hasACanary(t *testing.T) {
	addToStaging := func(n *Node) { n.Labels = labels.Set{"pool": "staging"} }

	for _, widen := range []func(*world){
		func(w *world) {
			w.selector = nil
			w.apply("a", "good", v1alpha1.Rollout{})
		},
		func(w *world) {
			w.now = w.now.Add(joinWindow)
			w.editNode(1, addToStaging)
			w.editNode(2, addToStaging)
		},
	} {
		w := newWorld(1, "100%")
		w.editNode(0, addToStaging)
		w.selector = &metav1.LabelSelector{MatchLabels: w.nodes[0].Labels}
		w.apply("a", "good", v1alpha1.Rollout{})
		w.run()

		w.addNewNode(false)
		w.addNewNode(false)
		widen(w)

		expect(t, w.step(), "1")
		expect(t, w.lastSlot(1), "Canary a")
	}
}

func TestEmptyCanary_widensNoWave(t *testing.T) {
	w := newWorld(3, "100%")
	w.unreachable = []int{0, 1, 2}
	w.apply("a", "good", v1alpha1.Rollout{})
	w.addNewNode(true)
	w.accept(w.step()[0])

	w.unreachable = nil
	w.finish(3, false)
	expect(t, w.run(), "1 2")
}

func TestControlPlane_keepsItsQuorum(t *testing.T) {
	for name, tt := range map[string]struct {
		change func(*world)
		want   string
	}{
		"a correction": {func(w *world) { w.apply("a", "next", v1alpha1.Rollout{}) }, ""},
		"an undo":      {func(w *world) { w.undo("a") }, "0 2"},
		"an undo with a reboot": {func(w *world) {
			w.apply("a", "good", reboot)
			w.undo("a")
		}, ""},
		"a reboot under pressure, beside an update": {func(w *world) {
			w.setReady(2, true)
			w.apply("b", "good", v1alpha1.Rollout{})
			w.accept(w.step()[0])

			w.editNode(1, func(n *Node) { n.Pressure = "DiskPressure" })
			w.apply("c", "good", reboot)
		}, ""},
		"a reboot under pressure": {func(w *world) {
			w.editNode(1, func(n *Node) { n.Pressure = "DiskPressure" })
			w.apply("b", "good", reboot)
		}, ""},
	} {
		t.Run(name, func(t *testing.T) {
			w := finishedWorld("a")
			for i := range w.nodes {
				w.editNode(i, func(n *Node) { n.Labels = labels.Set{controlPlaneLabel: ""} })
			}

			w.lose(2)
			tt.change(w)

			expect(t, w.step(), tt.want)
		})
	}
}

// loseInReboot loses the first node that a new NodeConfig with the handler reboot restarts.
func (w *world) loseInReboot() {
	w.apply("patches", "reboot", reboot)
	w.accept(w.step()[0])
	w.lose(0)

	w.now = w.now.Add(time.Hour)
	w.step()
}

func TestCorrection_ofWhatARebootHasExposed(t *testing.T) {
	w := finishedWorld("a")
	w.loseInReboot()
	w.apply("a", "fixed", v1alpha1.Rollout{})

	expect(t, w.step(), "1")
}

func TestBadKernel_isNotBootedForAnotherNodeConfig(t *testing.T) {
	w := newWorld(3, "100%")
	w.loseInReboot()
	w.apply("a", "good", reboot)

	expect(t, w.step(), "")
	expect(t, w.progress("a"), ".*have halted patches.*")

	w.apply("a", "good", drain)
	expect(t, w.step(), "1")
}

func TestReboot_isNotSharedWithFewerChecks(t *testing.T) {
	lenient := reboot
	lenient.SkipChecks = []string{v1alpha1.CheckService}

	w := newWorld(1, "1")
	w.apply("a", "good", reboot)
	w.apply("b", "good", lenient)

	expect(t, w.run(), "1 1")
}

func TestDecision_Repairs(t *testing.T) {
	w := finishedWorld("a")
	w.policy.Spec.Budgets[0].MaxUnavailable.IntVal = 2
	w.apply("b", "good", drain)
	w.step()
	w.undo("a")

	d := Decide(w.cluster())
	expect(t, len(d.Status.Slots), "2")

	for _, slot := range d.Status.Slots {
		expect(t, d.Repairs(slot.Spec.ID), fmt.Sprint(slot.Spec.Leader() == "a"))
	}
}

func TestUndo_afterARename(t *testing.T) {
	w := finishedWorld("old")
	w.deleteConfig("old")
	w.apply("new", "good", v1alpha1.Rollout{})

	// The first node has no undo log, and the second names a slot that it never had.
	for i, id := range []int64{0, 1000, w.states[2].Spec.Slot.ID} {
		w.editReport(i, "new", func(r *v1alpha1.NodeRollout) {
			r.CurrentRevision = "good"
			r.SlotID = id
		})
	}

	w.step()
	w.undo("new")

	expect(t, w.wave(), "2")
	expect(t, w.step(), "")
}

func TestCheckBootable(t *testing.T) {
	for _, tt := range []struct {
		handler    string
		failures   int
		isStarting bool
		want       string
	}{
		{"reboot", 1, false, ".*would boot into the patches.*"},
		{"reboot", 0, false, "<nil>"},
		{"reboot", 1, true, "<nil>"},
		{"file", 1, false, "<nil>"},
	} {
		n := &Node{Starting: tt.isStarting}
		nc := &v1alpha1.NodeConfig{Spec: v1alpha1.NodeConfigSpec{Rollout: &reboot, Resources: []v1alpha1.Resource{{Type: tt.handler}}}}

		other := &revision{config: nc, waiting: []*Node{n}}
		other.Failures = make([]v1alpha1.NodeIssue, tt.failures)

		p := planner{decider: &decider{revisions: []*revision{other}}}
		expect(t, p.checkBootable(&revision{config: nc}, n), tt.want)
	}
}

func TestEmptyCanary_thatIsLostHaltsNothing(t *testing.T) {
	w := newWorld(1, "1")
	w.unreachable = []int{0}
	w.apply("a", "good", v1alpha1.Rollout{})
	w.addNewNode(true)
	w.accept(w.step()[0])

	w.deleteNode(1)
	w.collectGarbage()
	w.unreachable = nil

	expect(t, w.step(), "0")
}
