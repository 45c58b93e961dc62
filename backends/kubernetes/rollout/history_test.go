package rollout

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"reflect"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/test/support/cases"
)

// TestSoakHistories checks the invariants under stale caches, leader changes, lost and late writes,
// agents that become unreachable, and a node that no NodeConfig selects but that reports whatever it likes.
func TestSoakHistories(t *testing.T) {
	histories := cases.Count(uint64(500))
	if os.Getenv("KEEL_SOAK") == "1" {
		histories = 10_000
	}
	updates := 0
	for seed := range histories {
		h := newHistory(seed)
		if err := h.play(); err != nil {
			t.Fatalf("seed %d: %v\n%+v", seed, err, h.policy.Status)
		}
		updates += h.updates
	}
	if updates < 2*int(histories) {
		t.Errorf("only %d updates happened during the faults", updates)
	}
}

type history struct {
	*world
	random *rand.Rand
	limit  int
	liar   int // the index of that node

	past     []world
	cursor   [3]int // the leader's caches of NodeConfigs, Nodes and NodeStates, as indexes of past
	inFlight []func()

	edits, updates int
	touched        map[string][]int // the nodes that got a revision
	drained        map[int64]bool   // by slot ID
}

func newHistory(seed uint64) *history {
	random := rand.New(rand.NewPCG(seed, 0))
	h := &history{random: random, limit: 1 + random.IntN(3), touched: map[string][]int{}, drained: map[int64]bool{}}
	h.world = newWorld(3+random.IntN(4), strconv.Itoa(h.limit))

	h.liar = h.addNode()
	h.editNode(h.liar, func(n *Node) { n.Labels = labels.Set{"liar": ""} })
	h.unreachable = []int{h.liar} // it makes no honest reports
	h.selector = &metav1.LabelSelector{MatchExpressions: []metav1.LabelSelectorRequirement{
		{Key: "liar", Operator: metav1.LabelSelectorOpDoesNotExist},
	}}

	h.edit("a", true)
	h.edit("b", true)
	return h
}

func (h *history) edit(name string, mayFail bool) {
	h.edits++
	revision := fmt.Sprint("good", h.edits)
	if mayFail && h.random.IntN(3) == 0 {
		revision = fmt.Sprint("bad", h.edits)
	}
	h.apply(name, revision, v1alpha1.Rollout{
		Disruption: []v1alpha1.Disruption{"", v1alpha1.DisruptionReboot}[h.random.IntN(2)],
		OnFailure:  []v1alpha1.FailurePolicy{"", v1alpha1.OnFailureRollback}[h.random.IntN(2)],
	})
}

func (h *history) play() error {
	for range 60 {
		h.now = h.now.Add(time.Second)
		h.disturb()
		h.lie()
		h.past = append(h.past, *h.world)
		if err := errors.Join(h.reconcile(), h.runAgents(), h.checkNodes(), h.checkLiar()); err != nil {
			return err
		}
	}
	// Once the faults end, a correction must reach all nodes without manual cleanup.
	clear(h.blocked)
	h.unreachable = []int{h.liar}
	h.editState(h.liar, func(s *v1alpha1.NodeState) { clear(s.Status.Rollouts) })
	for i := range h.nodes {
		h.finish(i, false)
		h.setReady(i, true)
	}
	h.edit("a", false)
	h.deleteConfig("b")
	h.step()
	h.now = h.now.Add(reportTimeout) // for the slots of deleted nodes
	if h.run(); len(h.leftovers()) > 0 {
		return fmt.Errorf("left behind: %v", h.leftovers())
	}
	for i, s := range h.states {
		if h.nodes[i] != nil && i != h.liar && s.Status.Rollouts["a"].Phase != v1alpha1.PhaseUpdated {
			return fmt.Errorf("%s was not updated", s.Name)
		}
	}
	return nil
}

func (h *history) disturb() {
	node, name := h.random.IntN(len(h.nodes)), []string{"a", "b"}[h.random.IntN(2)]
	switch n := h.random.IntN(100); {
	case n < 3:
		h.edit(name, true)
	case n < 6:
		spec := *h.config(name).Spec.Rollout
		spec.Paused = !spec.Paused
		h.apply(name, h.config(name).Spec.Type, spec)
	case n < 16:
		h.setReady(node, n > 7)
	case n < 17:
		h.deleteNode(node)
	case n < 19:
		h.blocked[nodeName(node)] = !h.blocked[nodeName(node)]
	case n < 23:
		h.now = h.now.Add(time.Duration(h.random.IntN(20)) * time.Minute)
	case n < 27: // a new leader, whose caches may be older
		h.drains, h.deleted = map[int64]error{}, map[int64]bool{}
		for i := range h.cursor {
			h.cursor[i] = max(0, len(h.past)-h.random.IntN(20))
		}
	case n < 30:
		h.unreachable = []int{h.liar, node}
	case n < 33:
		h.unreachable = []int{h.liar}
	case n < 50:
		h.collectGarbage()
	}
}

// lie writes a random report on a current or an invented revision.
func (h *history) lie() {
	nc := h.configs[h.random.IntN(len(h.configs))]
	revisions := []string{nc.Spec.Type, "invented"}
	phases := []v1alpha1.Phase{v1alpha1.PhaseWaiting, v1alpha1.PhaseUpdating, v1alpha1.PhaseUpdated, v1alpha1.PhaseFailed}

	h.editReport(h.liar, nc.Name, func(r *v1alpha1.NodeRollout) {
		*r = v1alpha1.NodeRollout{
			UID:                nc.UID,
			ObservedGeneration: nc.Generation + h.random.Int64N(2),
			UpdateRevision:     revisions[h.random.IntN(len(revisions))],
			FirstRevision:      revisions[h.random.IntN(len(revisions))],
			Phase:              phases[h.random.IntN(len(phases))],
			SlotID:             1000,
			FailedBefore:       true,
			Error:              "invented",
			Retry:              v1alpha1.RetrySuspected,
			Awaits:             []string{"a", "b"},
		}
	})
}

// checkLiar verifies that the lies change no decision.
func (h *history) checkLiar() error {
	honest := *h.world
	honest.editState(h.liar, func(s *v1alpha1.NodeState) { clear(s.Status.Rollouts) })

	want := Decide(honest.cluster())
	got := Decide(h.cluster())

	if !reflect.DeepEqual(want, got) { // much faster than a diff
		return fmt.Errorf("the lies have an effect:\n%s", cmp.Diff(want, got))
	}

	return nil
}

func (h *history) reconcile() error {
	for i, at := range h.cursor {
		if h.random.IntN(4) > 0 {
			h.cursor[i] = min(at+h.random.IntN(8), len(h.past)-1)
		}
	}
	cache := *h.world
	cache.configs, cache.nodes, cache.states = h.past[h.cursor[0]].configs, h.past[h.cursor[1]].nodes, h.past[h.cursor[2]].states
	h.inFlight = slices.DeleteFunc(append(h.inFlight, h.decide(cache)...), func(write func()) bool {
		n := h.random.IntN(20)
		if n < 12 {
			write()
		}
		return n < 13
	})
	for id, remaining := range h.drains {
		h.drained[id] = h.drained[id] || remaining == nil
	}

	// A new slot on an available node must fit the budget, as far as the controller can know.
	unavailable, grew := map[string]bool{}, false
	for _, n := range cache.nodes {
		if n != nil && (!n.Ready || n.Cordoned) {
			unavailable[n.Name] = true
		}
	}
	takenDown := 0
	repairs := false

	for _, slot := range h.policy.Status.Slots {
		if slot.NodeDeletedTime != nil {
			continue
		}

		isNew := slot.Spec.ID > cache.policy.Status.LastSlotID && !unavailable[slot.Node]
		grew = grew || (isNew && slot.Spec.Purpose != v1alpha1.PurposeRepair)
		repairs = repairs || isNew

		if cache.nodes[nodeIndex(slot.Node)].Ready {
			takenDown++
		}

		unavailable[slot.Node] = true
	}
	if (grew && len(unavailable) > h.limit) || (repairs && takenDown > h.limit) {
		return fmt.Errorf("%v exceed the budget of %d", unavailable, h.limit)
	}
	return nil
}

func (h *history) runAgents() error {
	for i := range h.nodes {
		if h.random.IntN(2) == 0 || h.nodes[i] == nil || slices.Contains(h.unreachable, i) {
			continue
		}
		h.finish(i, false)
		if h.report(i); !h.accept(i) {
			continue
		}
		g := h.states[i].Spec.Slot
		h.updates++

		for _, assigned := range g.Revisions {
			// A node that is deleted before it has blamed the revision is replaced by another.
			isOtherLiveNode := func(other int) bool { return other != i && h.nodes[other] != nil }

			if isBad(assigned) && slices.ContainsFunc(h.touched[assigned.Revision], isOtherLiveNode) {
				return fmt.Errorf("%s reached a second node", assigned.Revision)
			}

			h.touched[assigned.Revision] = append(h.touched[assigned.Revision], i)
		}
	}
	return nil
}

// checkNodes verifies the true state: a node that is or may begin updating holds a slot and is drained.
func (h *history) checkNodes() error {
	for i, s := range h.states {
		if _, open := s.OpenSlot(); h.nodes[i] == nil || i == h.liar || !open && !s.Updating() {
			continue
		}
		g := s.Spec.Slot
		if !slices.ContainsFunc(h.policy.Status.Slots, func(slot v1alpha1.Slot) bool { return slot.Spec.ID == g.ID && nodeIndex(slot.Node) == i }) {
			return fmt.Errorf("%s has slot %d, which the policy does not list", s.Name, g.ID)
		}
		if g.Disruption.Drains() && (!h.nodes[i].Cordoned || !h.drained[g.ID]) {
			return fmt.Errorf("%s may reboot undrained under slot %d", s.Name, g.ID)
		}
	}
	return nil
}
