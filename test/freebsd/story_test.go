//go:build freebsd_vm

package freebsd

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
)

// A story is one seeded history. Nothing shrinks it, because each attempt would take minutes.
type story struct {
	host

	random *rand.Rand
	serial int
}

// tellStories runs five histories. One is repeated with -run 'NAME/seed=3'.
func tellStories(t *testing.T, tell func(*story)) {
	for seed := range uint64(5) {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			tell(&story{host: hosts(t, 1)[0], random: rand.New(rand.NewPCG(seed, 1))})
		})
	}
}

func (s *story) pick(choices ...string) string { return choices[s.random.IntN(len(choices))] }

func (s *story) next() int {
	s.serial++
	return s.serial
}

// unfold takes each step once, in a random order, and has each result evaluated.
func (s *story) unfold(steps map[string]func(), check func()) {
	names := slices.Sorted(maps.Keys(steps))

	for _, i := range s.random.Perm(len(names)) {
		s.Log("step:", names[i])
		steps[names[i]]()
		check()

		if s.Failed() {
			s.FailNow()
		}
	}
}
