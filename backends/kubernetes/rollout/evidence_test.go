package rollout

import (
	"fmt"
	"math/rand/v2"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/tlspu/keel/api/v1alpha1"
)

// The liar of TestSoakHistories is not selected. This one is, and never accepts a slot.
func TestSelectedLiar_neitherHaltsNorSpreadsARevision(t *testing.T) {
	phases := []v1alpha1.Phase{v1alpha1.PhaseWaiting, v1alpha1.PhaseUpdating, v1alpha1.PhaseUpdated, v1alpha1.PhaseFailed}

	for seed := range uint64(60) {
		random := rand.New(rand.NewPCG(seed, 0))
		revision := []string{"good", "bad"}[seed%2]
		claims := []string{revision, "invented"}

		w := newWorld(5, "1")
		liar := random.IntN(5)
		w.unreachable = []int{liar}
		w.apply("a", revision, v1alpha1.Rollout{OnFailure: v1alpha1.OnFailureRollback})

		updates := 0

		for range 30 {
			w.now = w.now.Add(2 * acceptTimeout)
			w.editReport(liar, "a", func(r *v1alpha1.NodeRollout) {
				*r = v1alpha1.NodeRollout{
					UID:                "a",
					ObservedGeneration: 1 + random.Int64N(2),
					UpdateRevision:     claims[random.IntN(2)],
					FirstRevision:      []string{"", revision, "invented"}[random.IntN(3)],
					Phase:              phases[random.IntN(len(phases))],
					SlotID:             1000,
					FailedBefore:       true,
					Error:              []string{"", "invented"}[random.IntN(2)],
				}
			})

			for _, i := range w.step() {
				if i != liar && w.accept(i) {
					w.finish(i, false)
					updates++
				}
			}
		}

		if want := map[string]int{"good": 4, "bad": 1}[revision]; updates != want {
			t.Fatalf("seed %d: %s caused %d updates, want %d\n%+v", seed, revision, updates, want, w.policy.Status)
		}
	}
}

func TestLieOfASelectedNode_doesNotChangeTheNextSlot(t *testing.T) {
	for name, lie := range map[string]func(*v1alpha1.NodeRollout){
		"failed before":     func(r *v1alpha1.NodeRollout) { r.FailedBefore = true },
		"updating":          func(r *v1alpha1.NodeRollout) { r.Phase = v1alpha1.PhaseUpdating },
		"future generation": func(r *v1alpha1.NodeRollout) { r.ObservedGeneration = 1000 },
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(3, "1")
			w.apply("a", "good", v1alpha1.Rollout{})
			w.report(2)
			w.unreachable = []int{2}
			w.editReport(2, "a", lie)

			expect(t, w.step(), "0")
			expect(t, w.progress("a"), "Progressing: wave 1: updating n000")
		})
	}
}

func TestStartingNodes_waitForEvidence(t *testing.T) {
	for name, change := range map[string]func(*world){
		"unverified": func(w *world) { w.editReport(0, "a", func(r *v1alpha1.NodeRollout) { r.Unverified = true }) },
		"error":      func(w *world) { w.editReport(0, "a", func(r *v1alpha1.NodeRollout) { r.Error = "unit failed" }) },
		"not asked":  func(w *world) { w.editState(0, func(s *v1alpha1.NodeState) { s.Spec = v1alpha1.NodeStateSpec{} }) },
		"NotReady during maintenance": func(w *world) {
			w.setReady(0, false)
			w.editNode(0, func(n *Node) { n.Cordoned = true })
		},
		"error that went away": func(w *world) {
			w.editReport(0, "a", func(r *v1alpha1.NodeRollout) { r.Error = "unit failed" })
			w.step()
			w.editReport(0, "a", func(r *v1alpha1.NodeRollout) { r.Error = "" })
		},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(1, "100%")
			w.apply("a", "good", v1alpha1.Rollout{MaxFailed: 1})
			w.wave()
			change(w)

			for range 3 {
				w.editNode(w.addNode(), func(n *Node) { n.Starting = true })
			}

			expect(t, w.step(), "1")
		})
	}
}

func TestDeselectedNode_answersItsSlotButGetsNoOther(t *testing.T) {
	w := newWorld(3, "100%")
	w.selector = &metav1.LabelSelector{MatchExpressions: []metav1.LabelSelectorRequirement{
		{Key: "out", Operator: metav1.LabelSelectorOpDoesNotExist},
	}}
	w.apply("a", "bad", v1alpha1.Rollout{})
	w.accept(w.step()[0])
	w.editNode(0, func(n *Node) { n.Labels = labels.Set{"out": ""} })
	w.finish(0, false)

	expect(t, w.step(), "")
	expect(t, w.progress("a"), "Halted: n000: kubelet crashed")

	w.apply("a", "good", v1alpha1.Rollout{})
	expect(t, w.step(), "1")
}

func TestSameContentStaysHalted_whateverOneNodeReports(t *testing.T) {
	for name, change := range map[string]func(*world){
		"failed again": func(w *world) {
			w.editReport(0, "a", func(r *v1alpha1.NodeRollout) { r.UpdateRevision = "bad-again" })
		},
		"same content": func(w *world) {
			w.editReport(0, "a", func(r *v1alpha1.NodeRollout) {
				r.UpdateRevision = "bad-again"
				r.FirstRevision = "bad"
				r.Phase = v1alpha1.PhaseWaiting
			})
		},
		"outdated report": func(w *world) {
			w.editReport(0, "a", func(r *v1alpha1.NodeRollout) {
				r.UpdateRevision = "earlier"
				r.ObservedGeneration = 0
				r.Phase = v1alpha1.PhaseUpdated
			})
		},
		"many new nodes": func(w *world) {
			for range 3 {
				w.editNode(w.addNode(), func(n *Node) { n.Starting = true })
			}
		},
		"yet another ID": func(w *world) {
			w.editReport(2, "a", func(r *v1alpha1.NodeRollout) { r.UpdateRevision = "invented" })
			w.addNode()
		},
	} {
		t.Run(name, func(t *testing.T) {
			w := haltedWithNewID(t)
			change(w)
			w.step()
			w.now = w.now.Add(2 * reportTimeout)

			expect(t, w.step(), "")
		})
	}
}

func TestOneNodeCannotPassAFixOffAsTheHaltedContent(t *testing.T) {
	w := newWorld(4, "100%")
	w.apply("a", "bad", v1alpha1.Rollout{})
	w.run()

	w.unreachable = []int{0}
	w.apply("a", "good", v1alpha1.Rollout{})
	w.report(3)
	w.editReport(3, "a", func(r *v1alpha1.NodeRollout) { r.FirstRevision = "bad" })
	w.step()
	w.now = w.now.Add(2 * reportTimeout)

	expect(t, w.step(), "1")
}

func TestLeavingNode_losesItsSlotAndIsNotBlamed(t *testing.T) {
	w := newWorld(3, "100%")
	w.apply("a", "good", v1alpha1.Rollout{})
	w.wave()
	expect(t, w.step(), "1 2")

	w.editNode(0, func(n *Node) { n.Leaving = true })
	w.setReady(0, false)
	w.editNode(1, func(n *Node) { n.Leaving = true })

	expect(t, w.step(), "2")
}

func TestNewNode_recognizesARemoval(t *testing.T) {
	for _, key := range []string{"ToBeDeletedByClusterAutoscaler", "karpenter.sh/disrupted", "other"} {
		node := &corev1.Node{Spec: corev1.NodeSpec{Taints: []corev1.Taint{{Key: key}}}}
		expect(t, NewNode(node).Leaving, fmt.Sprint(key != "other"))
	}

	deleted := &corev1.Node{ObjectMeta: metav1.ObjectMeta{DeletionTimestamp: new(metav1.Now())}}
	expect(t, NewNode(deleted).Leaving, "true")
}

func TestRebootIsConfirmedOnlyUnderAnAcceptedSlotForIt(t *testing.T) {
	for _, disruption := range []v1alpha1.Disruption{v1alpha1.DisruptionReboot, v1alpha1.DisruptionDrain} {
		w := newWorld(1, "1")
		w.apply("a", "good", v1alpha1.Rollout{Disruption: disruption})
		w.step()

		if disruption == v1alpha1.DisruptionDrain {
			w.accept(0)
		}

		w.editReport(0, "a", func(r *v1alpha1.NodeRollout) { r.RebootRequest = 7 })
		w.step()

		expect(t, w.states[0].Spec.ConfirmedReboot, "0")
	}
}

// undone returns a rollout that has updated the first node, and that has just been undone.
func undone() *world {
	w := newWorld(3, "100%")
	w.apply("a", "good", v1alpha1.Rollout{})
	w.wave()
	w.apply("a", "good", v1alpha1.Rollout{Paused: true})
	w.step()
	Progress(w.policy, w.config("a")).Undo = &v1alpha1.Undo{Revision: "earlier"}

	return w
}

func TestUndo_waitsOutAnAuditAndASuspension(t *testing.T) {
	w := undone()
	w.configs[0].Spec.Mode = v1alpha1.ModeAudit
	expect(t, w.step(), "")

	w.configs[0].Spec.Mode = ""
	w.configs[0].Spec.Suspend = true
	expect(t, w.step(), "")

	w.configs[0].Spec.Suspend = false
	expect(t, w.step(), "0")
}

func TestUndo_skipsNodesThatItDidNotChange(t *testing.T) {
	w := undone()
	w.editReport(0, "a", func(r *v1alpha1.NodeRollout) { r.SlotID = 0 }) // it has no undo log
	w.editReport(1, "a", func(r *v1alpha1.NodeRollout) {
		r.Phase = v1alpha1.PhaseUpdated
		r.SlotID = 1000
	})

	expect(t, w.step(), "")
}

func TestUndo_excusesOnlyAnIntactNode(t *testing.T) {
	for name, change := range map[string]func(*Node, *v1alpha1.NodeRollout){
		"intact":         func(*Node, *v1alpha1.NodeRollout) {},
		"damaged":        func(_ *Node, r *v1alpha1.NodeRollout) { r.Phase = v1alpha1.PhaseFailed },
		"outdated":       func(_ *Node, r *v1alpha1.NodeRollout) { r.ObservedGeneration-- },
		"other revision": func(_ *Node, r *v1alpha1.NodeRollout) { r.CurrentRevision = "ancient" },
		"NotReady":       func(n *Node, _ *v1alpha1.NodeRollout) { n.Ready = false },
		"no agent":       func(n *Node, _ *v1alpha1.NodeRollout) { n.AgentDown = true },
	} {
		t.Run(name, func(t *testing.T) {
			w := undone()
			n := w.cluster().Nodes[1]

			r := n.Report(w.config("a"))
			r.CurrentRevision = "earlier"
			change(n, &r)
			n.State.Status.Rollouts["a"] = r

			expect(t, Exempt(w.policy, w.config("a"), n), fmt.Sprint(name == "intact"))
		})
	}
}
