package rollout

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/tlspu/keel/api/v1alpha1"
)

var drain = v1alpha1.Rollout{Disruption: v1alpha1.DisruptionDrain}

// expect compares the default formatting of got with a regular expression.
func expect(t *testing.T, got any, want string) {
	t.Helper()
	if text := strings.Trim(fmt.Sprint(got), "[]"); !regexp.MustCompile("^(" + want + ")$").MatchString(text) {
		t.Fatalf("got %q, want %q", text, want)
	}
}

func TestWavesDoubleWithinTheBudget(t *testing.T) {
	w := newWorld(30, "20%")
	w.apply("a", "good", v1alpha1.Rollout{})
	expect(t, w.run(), "1 2 4 6 2 6 6 3")
	expect(t, w.policy.Status.Rollouts, "")
	atRest := w.policy
	w.now = w.now.Add(time.Hour)
	expect(t, len(w.decide(*w)) == 0 && w.policy == atRest, "true")
}

func TestEveryMatchingBudgetApplies(t *testing.T) {
	w := newWorld(40, "")
	w.policy.Spec.Budgets = defaultBudgets()
	w.policy.Spec.Budgets[1].NodeSelector.MatchExpressions[0].Key = "database"
	for i := range 4 {
		w.editNode(i, func(n *Node) { n.Labels = labels.Set{"database": ""} })
	}
	w.apply("a", "good", v1alpha1.Rollout{})
	expect(t, w.wave(), "0")
	expect(t, w.wave(), "1 4")
	expect(t, w.wave(), "2 5 6 7")
}

func TestUnavailableNodesUseTheBudget(t *testing.T) {
	w := newWorld(3, "1")
	w.setReady(2, false)
	w.now = w.now.Add(time.Hour)
	w.apply("a", "good", v1alpha1.Rollout{})
	expect(t, w.wave(), "2")
	expect(t, w.wave(), "")
	expect(t, w.progress("a"), "Blocked: the budget of 1 unavailable nodes is used up: n002 is NotReady")
}

func TestNodesThatAlreadyMatchVerifyNothing(t *testing.T) {
	w := newWorld(8, "100%")
	for i := range 4 {
		w.editState(i, func(s *v1alpha1.NodeState) { s.Status.Rollouts["a"] = v1alpha1.NodeRollout{CurrentRevision: "bad"} })
	}
	w.apply("a", "bad", v1alpha1.Rollout{})
	expect(t, w.run(), "1")
}

func TestHaltSurvivesTheNodeAPauseAndAnAudit(t *testing.T) {
	w := newWorld(3, "100%")
	w.apply("a", "bad", v1alpha1.Rollout{})
	expect(t, w.run(), "1")
	w.deleteNode(0)
	w.apply("a", "bad", v1alpha1.Rollout{Paused: true})
	w.step()
	w.configs[0].Spec.Mode = v1alpha1.ModeAudit
	w.step()
	w.apply("a", "bad", v1alpha1.Rollout{})
	expect(t, w.run(), "")
	expect(t, w.progress("a"), "Halted: n000: kubelet crashed")
}

func TestMaxFailed(t *testing.T) {
	w := newWorld(6, "100%")
	w.apply("a", "bad", v1alpha1.Rollout{MaxFailed: 2})
	expect(t, w.run(), "1 1 1")
}

func TestFleetRollback(t *testing.T) {
	w := newWorld(6, "1")
	spec := v1alpha1.Rollout{OnFailure: v1alpha1.OnFailureRollback}
	w.apply("a", "good", spec)
	w.wave()
	w.wave()
	expect(t, w.step(), "2")
	w.accept(2)
	w.finish(2, true)
	expect(t, w.run(), "1 1")
	expect(t, w.states[0].Spec.Slot.Rollback && w.states[1].Spec.Slot.Rollback, "true")

	w.apply("a", "good2", spec)
	expect(t, w.wave(), "2") // it failed before
	w.run()
	late := w.addNode()
	w.step()
	w.accept(late)
	w.finish(late, true)
	expect(t, w.run(), "") // not after completion
}

func TestUpdatedNodeTurnsNotReady(t *testing.T) {
	w := newWorld(6, "100%")
	w.apply("a", "good", v1alpha1.Rollout{})
	w.wave()
	expect(t, w.step(), "1 2")
	w.setReady(0, false)
	expect(t, w.step(), "") // revoked
	expect(t, w.progress("a"), "Halted: n000: the Node became NotReady after its update")
}

func TestNodeThatWasAlreadyNotReady(t *testing.T) {
	w := newWorld(8, "2")
	w.apply("a", "good", v1alpha1.Rollout{})
	w.wave()
	w.setReady(7, false)
	expect(t, w.wave(), "1 7")
	expect(t, w.step(), "2")
	w.setReady(7, true)
	expect(t, w.step(), "2 3")
	w.setReady(7, false)
	w.step()
	expect(t, w.progress("a"), "Halted: n007: the Node became NotReady after its update")
}

func TestFleetRollbackAfterALateReport(t *testing.T) {
	w := newWorld(2, "1")
	w.unreachable = []int{1}
	w.apply("a", "good", v1alpha1.Rollout{OnFailure: v1alpha1.OnFailureRollback})
	expect(t, w.run(), "1")
	w.unreachable = nil
	w.accept(w.step()[0])
	w.finish(1, true)
	expect(t, w.step(), "0")
	expect(t, w.states[0].Spec.Slot.Rollback, "true")
}

func TestNodeWithoutAnAgent(t *testing.T) {
	w := newWorld(4, "100%")
	w.unreachable = []int{0}
	w.apply("a", "good", v1alpha1.Rollout{})
	expect(t, w.run(), "1 2")
	expect(t, w.progress("a"), "Blocked: the agent on n000 has not reported revision good")
	w.now = w.now.Add(time.Hour)
	w.step()
	expect(t, w.policy.Status.Rollouts, "") // the NodeConfig's summary still names it
}

func TestNodeDeletedWithASlot(t *testing.T) {
	w := newWorld(5, "1")
	w.blocked["n000"] = true
	w.apply("a", "good", drain)
	w.step()
	w.deleteNode(0)
	expect(t, w.step(), "1")
	w.deleteNode(1) // before it accepts
	expect(t, w.step(), "")
	w.collectGarbage()
	expect(t, w.step(), "2")
	w.accept(2)
	w.deleteNode(2)
	w.collectGarbage()
	expect(t, w.step(), "3") // the first loss may be a coincidence
	w.accept(3)
	w.deleteNode(3)
	w.collectGarbage()
	expect(t, w.step(), "")
	expect(t, w.progress("a"), "Halted: n003: the Node was deleted during its update; the deleted node n002 had failed too")
	expect(t, w.leftovers(), "")
}

func TestNodeDeletedWithoutALastReport(t *testing.T) {
	w := newWorld(2, "100%")
	w.apply("a", "good", v1alpha1.Rollout{})
	w.deleteNode(w.step()[0])
	expect(t, w.step(), "")
	w.now = w.now.Add(reportTimeout)
	expect(t, w.step(), "1")
	expect(t, w.policy.Status.Rollouts[0].LostNode.Name, "n000")
}

func TestNodeNeverReturns(t *testing.T) {
	w := newWorld(3, "1")
	w.apply("a", "good", drain)
	w.accept(w.step()[0])
	w.now = w.now.Add(time.Hour)
	w.apply("b", "good", drain)
	expect(t, w.step(), "")
	expect(t, w.progress("a"), "Halted: n000: the update did not finish within 15m0s")
	expect(t, w.leftovers(), "slot n000 cordon n000 protection n000")
	w.deleteConfig("b")
	w.policy.Spec.Budgets[0].MaxUnavailable.IntVal = 3 // the halt holds by itself
	expect(t, w.step(), "")
}

func TestManyNodesEnterTheSelector(t *testing.T) {
	w := newWorld(100, "5")
	w.apply("a", "good", v1alpha1.Rollout{})
	w.configs[0].Spec.NodeSelector = &metav1.LabelSelector{MatchLabels: labels.Set{"pool": "a"}}
	expect(t, w.run(), "")
	for i := range 100 {
		w.editNode(i, func(n *Node) { n.Labels = labels.Set{"pool": "a"} })
	}
	expect(t, slices.Max(w.run()), "5")
}

func TestTwoNodeConfigsDrainInTurn(t *testing.T) {
	w := newWorld(1, "100%")
	w.apply("a", "good", drain)
	w.apply("b", "good", drain)
	for _, name := range []string{"a", "b"} {
		w.accept(w.step()[0])
		w.step()
		expect(t, w.states[0].Spec.Slot.Leader(), name)
		expect(t, w.leftovers(), "slot n000 cordon n000 protection n000")
		w.finish(0, false)
	}
	w.step()
	expect(t, w.leftovers(), "")
}

func TestRevertOrDeleteClearsSlotAndCordon(t *testing.T) {
	for _, accepted := range []bool{false, true} {
		for _, end := range []func(*world){func(w *world) { w.deleteConfig("a") }, func(w *world) { w.apply("a", "good", drain) }} {
			w := newWorld(2, "1")
			w.apply("a", "good", drain)
			w.run()
			w.apply("a", "bad", drain)
			if w.step(); accepted {
				w.accept(0)
			}
			end(w)
			w.step()
			expect(t, len(w.leftovers()) > 0, fmt.Sprint(accepted))
			w.finish(0, false)
			expect(t, w.step(), "")
			expect(t, w.leftovers(), "")
		}
	}
}

func TestAdministratorsCordonStays(t *testing.T) {
	w := newWorld(1, "1")
	w.editNode(0, func(n *Node) { n.Cordoned = true })
	w.apply("a", "good", drain)
	expect(t, w.run(), "1")
	expect(t, len(w.drains) == 1 && w.nodes[0].Cordoned, "true")
}

func TestBlockedDrainMovesOn(t *testing.T) {
	w := newWorld(2, "1")
	w.blocked["n000"] = true
	w.apply("a", "good", drain)
	expect(t, w.step(), "")
	expect(t, w.progress("a"), "Progressing: .*pod default/db.*")
	w.now = w.now.Add(time.Hour)
	expect(t, w.wave(), "1")
	w.step()
	expect(t, w.leftovers(), "")
	expect(t, w.progress("a"), "Stalled: n000 is postponed .*pod default/db.*")
}

func TestUnresponsiveAgent(t *testing.T) {
	w := newWorld(3, "1")
	w.apply("a", "good", v1alpha1.Rollout{})
	expect(t, w.step(), "0")
	w.now = w.now.Add(2 * acceptTimeout)
	expect(t, w.run(), "1 1")
	expect(t, w.progress("a"), "Blocked: n000 is postponed because its agent did not respond; .*")
}

func TestDeletedPolicyKeepsTheBudgetAndTheWave(t *testing.T) {
	for _, budget := range []string{"1", "100%"} {
		w := newWorld(3, budget)
		w.apply("a", "good", drain)
		w.accept(w.step()[0])
		w.policy = &v1alpha1.RolloutPolicy{Spec: w.policy.Spec}
		expect(t, w.step(), "")
		expect(t, w.nodes[0].Cordoned, "true")
		w.finish(0, false)
		expect(t, w.run(), "1 1")
	}
}

func TestStartingNodes(t *testing.T) {
	for revision, want := range map[string]string{"good": "3", "bad": ""} {
		w := newWorld(1, "1")
		w.apply("a", revision, v1alpha1.Rollout{})
		w.run()
		for range 3 {
			w.editNode(w.addNode(), func(n *Node) { n.Starting = true })
		}
		expect(t, w.run(), want)
	}
}

func TestInvalidPolicyBlocksUpdates(t *testing.T) {
	for _, value := range []string{"0", "-1", "0%", "101%", "many"} {
		w := newWorld(1, value)
		w.apply("a", "good", v1alpha1.Rollout{})
		expect(t, w.run(), "")
		expect(t, w.progress("a"), "Blocked: RolloutPolicy is invalid: spec.budgets.0.: maxUnavailable .*")
	}
}

func TestMaintenanceWindows(t *testing.T) { // on a Monday at 12:00 UTC
	for want, window := range map[string]v1alpha1.MaintenanceWindow{
		"Progressing.*":                         {Days: []string{"Sunday"}, Start: "22:00", End: "12:01"},
		".* opens at 2026-03-08T22:00:00Z":      {Days: []string{"Sunday"}, Start: "22:00", End: "12:00"},
		".* opens at 2026-03-02T12:00:00-05:00": {Start: "12:00", End: "13:00", TimeZone: "America/New_York"},
		".* unknown time zone Mars":             {Start: "00:00", End: "00:00", TimeZone: "Mars"},
	} {
		w := newWorld(1, "1")
		w.policy.Spec.MaintenanceWindows = []v1alpha1.MaintenanceWindow{window}
		w.apply("a", "good", drain)
		w.step()
		expect(t, w.progress("a"), want)
	}
}

func TestFailedNodeGoesFirstEvenIfItReportsLate(t *testing.T) {
	for delay, want := range map[time.Duration]string{time.Second: "0", time.Minute: "1"} {
		w := newWorld(3, "100%")
		w.apply("a", "bad", v1alpha1.Rollout{})
		w.run()
		w.apply("a", "good", v1alpha1.Rollout{})
		w.report(1)
		w.decide(*w)
		w.now = w.now.Add(delay)
		w.decide(*w)
		expect(t, w.step(), want)
	}
}

func TestOpenSlotIsRevoked(t *testing.T) {
	for name, change := range map[string]func(*world){
		"paused":           func(w *world) { w.apply("a", "good", v1alpha1.Rollout{Disruption: drain.Disruption, Paused: true}) },
		"suspended":        func(w *world) { w.configs[0].Spec.Suspend = true },
		"other disruption": func(w *world) { w.apply("a", "good", v1alpha1.Rollout{}) },
		"uncordoned":       func(w *world) { w.editNode(0, func(n *Node) { n.Cordoned = false }) },
		"policy deleted":   func(w *world) { w.policy = &v1alpha1.RolloutPolicy{} },
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(1, "1")
			w.apply("a", "good", drain)
			w.step()
			change(w)
			expect(t, Decide(w.cluster()).Slots["n000"].Revoked, "true")
		})
	}
}

func TestNoSlotFromOutdatedState(t *testing.T) {
	for name, change := range map[string]func(*world){
		"NodeConfig edited":    func(w *world) { w.configs[0].Generation++ },
		"NodeConfig recreated": func(w *world) { w.configs[0].UID = "new" },
		"uncordon in flight":   func(w *world) { w.editNode(0, func(n *Node) { n.Cordoned, n.CordonedFor = true, 7 }) },
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(1, "1")
			w.apply("a", "good", drain)
			w.report(0)
			change(w)
			expect(t, Decide(w.cluster()).Status.Slots, "")
		})
	}
}

func TestRecreatedNodeInheritsNothing(t *testing.T) {
	w := newWorld(1, "1")
	w.apply("a", "good", v1alpha1.Rollout{})
	w.accept(w.step()[0])
	w.states[0].OwnerReferences = []metav1.OwnerReference{{UID: w.nodes[0].UID}}
	c := w.cluster()
	c.Nodes = Join([]corev1.Node{{ObjectMeta: metav1.ObjectMeta{Name: "n000", UID: "new"}}}, []v1alpha1.NodeState{*w.states[0]})
	expect(t, c.Nodes[0].State.Updating(), "false")
	c.Policy, c.Now = &v1alpha1.RolloutPolicy{Status: Decide(c).Status}, c.Now.Add(reportTimeout)
	expect(t, Decide(c).Status.Slots, "")
}

func TestUntriedRevisionReachesOneStartingNode(t *testing.T) {
	w := newWorld(0, "1")
	for range 3 {
		w.editNode(w.addNode(), func(n *Node) { n.Starting = true })
	}
	w.apply("a", "bad", v1alpha1.Rollout{})
	expect(t, w.run(), "1")
}

func TestNoFleetRollbackAfterFinishingWithToleratedFailures(t *testing.T) {
	w := newWorld(3, "1")
	w.apply("a", "good", v1alpha1.Rollout{MaxFailed: 1, OnFailure: v1alpha1.OnFailureRollback})
	for _, want := range []string{"1 1", ""} {
		next := w.step()[0]
		w.accept(next)
		w.finish(next, true)
		expect(t, w.run(), want)
		w.addNode()
	}
}
