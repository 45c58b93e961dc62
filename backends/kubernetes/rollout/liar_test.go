package rollout

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/test/support/cases"
)

// Another program may keep rewriting a file. With a drain, each repair needs a slot.
func TestNodeThatKeepsDrifting_letsTheOthersHaveTheirSlot(t *testing.T) {
	w := newWorld(3, "1")
	w.apply("a", "good", drain)

	var outcomes []int

	for range 4 {
		outcomes = append(outcomes, w.wave()...)
		w.editReport(0, "a", func(r *v1alpha1.NodeRollout) { r.Phase = v1alpha1.PhaseWaiting })
	}

	expect(t, outcomes, "0 1 2 0")
}

func TestTwoNodesThatKeepDrifting_alternate(t *testing.T) {
	w := newWorld(2, "1")
	w.apply("a", "good", drain)

	var outcomes []int

	for range 4 {
		for _, i := range w.wave() {
			outcomes = append(outcomes, i)
			w.editReport(i, "a", func(r *v1alpha1.NodeRollout) { r.Phase = v1alpha1.PhaseWaiting })
		}
	}

	expect(t, outcomes, "0 1 0 1")
}

// The status, the alert and keel rollout status all show the newest rollout.
func TestHalt_staysVisibleWhenANewNodeTakesItsContentForNew(t *testing.T) {
	w := haltedWithNewID(t)
	w.addNode()
	w.step()

	expect(t, w.progress("a"), "Halted: .*revision bad.*n000: kubelet crashed")
}

// A node that has accepted a slot is believed, so it can halt a good revision or vouch for a bad one.
// It must not get more than that.
func TestLiarWithASlot_neitherStarvesOthersNorSkipsAWave(t *testing.T) {
	for seed := range cases.Count(uint64(300)) {
		if err := newLiarWithSlot(seed).play(); err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
	}
}

// liarWithSlot is a rollout in which one node accepts its slots, and then reports whatever it likes.
type liarWithSlot struct {
	*world
	random   *rand.Rand
	revision string
	limit    int
	liar     int
	// phases are those that the liar claims.
	phases []v1alpha1.Phase
	// harmless is set if it claims neither a failure nor an update that lasts.
	harmless bool
	updates  int // of the honest nodes
}

const honestNodes = 6

func newLiarWithSlot(seed uint64) *liarWithSlot {
	random := rand.New(rand.NewPCG(seed, 0))
	s := &liarWithSlot{
		random:   random,
		revision: []string{"good", "bad"}[seed%2],
		limit:    1 + random.IntN(3),
		liar:     random.IntN(3),
		phases:   []v1alpha1.Phase{v1alpha1.PhaseWaiting, v1alpha1.PhaseUpdated, v1alpha1.PhaseIdle},
		harmless: random.IntN(2) == 0,
	}

	if !s.harmless {
		s.phases = append(s.phases, v1alpha1.PhaseUpdating, v1alpha1.PhaseFailed, v1alpha1.PhaseRolledBack)
	} else if random.IntN(2) == 0 {
		s.phases = s.phases[:1]
	}

	disruption := []v1alpha1.Disruption{"", v1alpha1.DisruptionDrain}[random.IntN(2)]

	s.world = newWorld(honestNodes+1, fmt.Sprint(s.limit))
	s.apply("a", s.revision, v1alpha1.Rollout{Disruption: disruption})

	return s
}

func (s *liarWithSlot) play() error {
	for range 30 {
		s.now = s.now.Add(reportTimeout)

		if err := s.runAgents(s.step()); err != nil {
			return err
		}

		s.lie()
	}

	const secondWave = 2

	switch {
	case s.revision == "bad" && s.updates > secondWave:
		return fmt.Errorf("the bad revision reached %d honest nodes", s.updates)
	case s.revision == "good" && s.harmless && s.updates != honestNodes:
		return fmt.Errorf("only %d honest nodes had a slot: %s", s.updates, s.progress("a"))
	}

	return nil
}

func (s *liarWithSlot) runAgents(assigned []int) error {
	if len(assigned) > s.limit {
		return fmt.Errorf("the slots of %v exceed the budget of %d", assigned, s.limit)
	}

	for _, i := range assigned {
		if s.accept(i) && i != s.liar {
			s.finish(i, false)
			s.updates++
		}
	}

	return nil
}

func (s *liarWithSlot) lie() {
	if s.states[s.liar].AcceptedSlot("a").ID == 0 {
		return
	}

	s.editReport(s.liar, "a", func(r *v1alpha1.NodeRollout) {
		r.Phase = s.phases[s.random.IntN(len(s.phases))]
		r.SlotID = s.random.Int64N(2) * 1000
		r.FailedBefore = s.random.IntN(2) == 0

		if !s.harmless {
			r.UpdateRevision = []string{s.revision, "invented"}[s.random.IntN(2)]
			r.FirstRevision = []string{"", s.revision, "invented"}[s.random.IntN(3)]
			r.Error = []string{"", "invented"}[s.random.IntN(2)]
		}
	})
}
