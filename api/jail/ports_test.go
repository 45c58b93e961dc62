package jail

import (
	"testing"
)

func TestPort_conflicts(t *testing.T) {
	for pair, want := range map[[2]string]bool{
		{"", "::1"}:              true,
		{"0.0.0.0", "127.0.0.1"}: true,
		{"::", "2001:db8::1"}:    true,
		{"::", "0.0.0.0"}:        false,
		{"::1", "127.0.0.1"}:     false,
	} {
		first := Port{HostIP: pair[0]}
		second := Port{HostIP: pair[1]}

		if first.Conflicts(second) != want || second.Conflicts(first) != want {
			t.Errorf("%q: want %v", pair, want)
		}
	}
}
