package rollout

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/tlspu/keel/api/v1alpha1"
)

// commit applies the NodeConfigs c0, c1 and so on, with the given revisions.
func (w *world) commit(spec v1alpha1.Rollout, revisions ...string) {
	for i, revision := range revisions {
		w.apply(fmt.Sprint("c", i), revision, spec)
	}
}

// runTimed is like run, but each update takes a minute. It returns the number of rounds, and of the slots of each node.
func (w *world) runTimed() (rounds int, slots []int) {
	slots = make([]int, len(w.nodes))

	for assigned := w.wave(); len(assigned) > 0; assigned = w.wave() {
		rounds++
		w.now = w.now.Add(time.Minute)

		for _, i := range assigned {
			slots[i]++
		}
	}

	return rounds, slots
}

// nodesIn counts the nodes that report a phase for a NodeConfig.
func (w *world) nodesIn(name string, phase v1alpha1.Phase) (count int) {
	for _, s := range w.states {
		if s.Status.Rollouts[name].Phase == phase {
			count++
		}
	}

	return count
}

func tenGood() []string { return slices.Repeat([]string{"good"}, 10) }

func TestCommit_costsOneSlotAfterTheCanaries(t *testing.T) {
	for _, spec := range []v1alpha1.Rollout{{}, drain} {
		w := newWorld(100, "10%")
		w.commit(spec, tenGood()...)

		rounds, slots := w.runTimed()

		expect(t, slots[:10], "(2 ?){10}")
		expect(t, slots[10:], "(1 ?){90}")
		expect(t, w.policy.Status.Rollouts, "")

		// With a slot for each revision, 1,000 updates would need 100 rounds.
		if rounds > 100/3 {
			t.Errorf("%+v: the commit took %d rounds", spec, rounds)
		}
	}
}

func TestCommit_hasOneCanaryNodeInASmallCluster(t *testing.T) {
	w := newWorld(3, "1")
	w.commit(v1alpha1.Rollout{}, "good", "good", "good", "good")

	_, slots := w.runTimed()

	expect(t, slots, "4 1 1")
	expect(t, w.lastSlot(2), "Canary c0 c1 c2 c3")
}

func TestCommit_withOneBadNodeConfig(t *testing.T) {
	for _, budget := range []string{"1", "10%"} {
		revisions := tenGood()
		revisions[6] = "bad"

		w := newWorld(100, budget)
		w.commit(v1alpha1.Rollout{}, revisions...)
		w.runTimed()

		expect(t, w.progress("c6"), "Halted: n00.: kubelet crashed")
		expect(t, w.nodesIn("c6", v1alpha1.PhaseWaiting), "99")
		expect(t, len(w.policy.Status.Rollouts), "1")
		expect(t, w.lastSlot(99), "Canary c0 c1 c2 c3 c4 c5 c7 c8 c9")
	}
}

func TestCommit_isRevertedInSharedSlots(t *testing.T) {
	w := newWorld(3, "1")

	for _, revision := range []string{"good", "next", "good"} {
		w.commit(v1alpha1.Rollout{}, revision, revision)
		w.runTimed()
	}

	expect(t, w.lastSlot(2), "Repair c0 c1")
}

func TestSharedSlot_needsTheSameKindOfUpdate(t *testing.T) {
	for name, tt := range map[string]struct {
		other string
		spec  v1alpha1.Rollout
		want  string
	}{
		"another timing": {"b", v1alpha1.Rollout{MinReadySeconds: new(int64(60))}, "1"},
		"explicit None":  {"b", v1alpha1.Rollout{Disruption: v1alpha1.DisruptionNone}, "1"},
		"a drain":        {"b", drain, "2"},
		"fewer checks":   {"b", v1alpha1.Rollout{SkipChecks: []string{v1alpha1.CheckService}}, "2"},
		"a KataConfig":   {v1alpha1.KataRolloutPrefix + "b", v1alpha1.Rollout{}, "2"},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(3, "1")
			w.apply("a", "good", v1alpha1.Rollout{})
			w.apply(tt.other, "good", tt.spec)

			_, slots := w.runTimed()
			expect(t, slots[2], tt.want)
		})
	}
}

func TestSharedSlot_keepsEachRevisionToItsOwnWave(t *testing.T) {
	w := newWorld(40, "100%")
	w.apply("a", "good", v1alpha1.Rollout{})

	for range 3 {
		w.wave()
	}

	w.now = w.now.Add(time.Hour)
	w.apply("b", "good", v1alpha1.Rollout{})

	for _, want := range []string{"1", "3", "7"} {
		w.wave()
		expect(t, w.nodesIn("b", v1alpha1.PhaseUpdated), want)
	}
}

func TestPassedRevision_waitsOnlyForACanaryThatAdvances(t *testing.T) {
	for name, tt := range map[string]struct {
		change func(*world)
		want   string
	}{
		"it advances":       {func(*world) {}, "1"},
		"it began later":    {func(w *world) { w.policy.Status.Rollouts[1].StartTime.Time = w.now.Add(time.Hour) }, "3"},
		"it has trouble":    {func(w *world) { w.policy.Status.Rollouts[1].Postponed = make([]v1alpha1.NodeIssue, 1) }, "3"},
		"it proves nothing": {func(w *world) { w.finishUnverified(1, "c1") }, "3"},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(8, "100%")
			w.commit(v1alpha1.Rollout{}, "good", "good")

			for _, i := range w.step() {
				w.accept(i)
			}

			w.finish(0, false)
			tt.change(w)
			w.step()

			expect(t, len(w.policy.Status.Slots), tt.want)
		})
	}
}

func (w *world) finishUnverified(i int, name string) {
	w.finish(i, false)
	w.editReport(i, name, func(r *v1alpha1.NodeRollout) { r.Unverified = true })
}

func TestSharedSlot_waitsForTheReportsOfTheWholeCommit(t *testing.T) {
	w := newWorld(2, "1")
	w.commit(v1alpha1.Rollout{}, "good", "good")
	w.wave()
	w.wave()

	w.editState(1, func(s *v1alpha1.NodeState) { delete(s.Status.Rollouts, "c1") })
	w.unreachable = []int{1}
	expect(t, w.step(), "")

	w.now = w.now.Add(acceptTimeout)
	expect(t, w.step(), "1")
}

func TestSharedSlot_omitsARevisionThatMustWait(t *testing.T) {
	for name, tt := range map[string]struct {
		change func(other *wave, n *Node)
		want   string
	}{
		"nothing":          {func(*wave, *Node) {}, "2"},
		"its wave is full": {func(other *wave, _ *Node) { other.remaining = 0 }, "1"},
		"it has no canary": {func(other *wave, _ *Node) { other.number = 1 }, "1"},
		"it is not queued": {func(other *wave, n *Node) { other.queued.Delete(n) }, "1"},
		"it is unreported": {func(other *wave, _ *Node) { other.config.Generation++ }, "1"},
	} {
		t.Run(name, func(t *testing.T) {
			n := &Node{State: new(v1alpha1.NodeState)}
			p := planner{decider: new(decider)}
			p.Now = time.Now()

			for range 2 {
				r := &revision{config: &v1alpha1.NodeConfig{Spec: v1alpha1.NodeConfigSpec{Rollout: new(v1alpha1.Rollout)}}}
				p.waves = append(p.waves, &wave{revision: r, number: 2, remaining: 2, queued: sets.New(n)})
			}

			tt.change(p.waves[1], n)

			together, err := p.gather(p.waves[0], n, limits{})
			if err != nil {
				t.Fatal(err)
			}

			expect(t, len(together), tt.want)
		})
	}
}
