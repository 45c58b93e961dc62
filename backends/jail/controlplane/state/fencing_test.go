package state

import (
	"net/netip"
	"testing"
	"time"

	"github.com/tlspu/keel/test/support/must"
)

func TestFencedSubnets_areThoseSinceTheRestore(t *testing.T) {
	subnet := netip.MustParsePrefix("10.0.1.0/24")
	stored := map[string][]byte{NodePrefix + "a": Encode(NodeRecord{Name: "a", Subnet: subnet, Lost: true, Restored: true})}

	load := func() *State {
		records := must.Get(Decode(stored))

		return must.Get(New(must.Get(BeginTerm("term", Ranges{}, records)), Ranges{}, CurrentRequirements(), nil, time.Now, records))
	}
	expect := func(when string, s *State, want int) {
		if got := s.FencedSubnets.Subnets(); len(got) != want {
			t.Errorf("%s: got %v", when, got)
		}
	}

	s := load()
	s.FencedSubnets.Add(s.Nodes["a"])

	for _, write := range s.journal.TakeWrites() {
		stored[write.Key] = write.Value
	}

	expect("in the next term", load(), 1)

	s.Nodes["a"].Lost = false
	expect("after its return", s, 0)

	must.Do(MarkRestored(stored))
	expect("after another restore", load(), 0)
}
