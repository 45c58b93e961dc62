package scheduler

import (
	"fmt"
	"strings"
	"testing"

	"github.com/tlspu/keel/backends/jail/controlplane/state"
)

func TestForecast(t *testing.T) {
	s := newScene(t)
	s.run(s.jail("old", withPort80, withVolume), s.node("a", 8))
	s.node("b", 4)

	proposal := func(name, unfit string, edits ...edit) Proposal {
		return Proposal{ID: "jail/" + name, Jails: []state.JailRecord{s.jail(name, edits...).JailRecord}, Unfit: map[string]bool{unfit: true}}
	}

	before := s.dump(t)

	for _, tt := range []struct {
		proposals []Proposal
		leaving   string
		want      string
	}{
		{[]Proposal{proposal("x", "", withPort80)}, "", "[{[b] }]"},
		{[]Proposal{proposal("x", "", withPort80), proposal("y", "", withPort80)}, "", "y: no node fits: host port in use (2)"},
		{[]Proposal{proposal("x", "b", withPort80)}, "", "host port in use (1), refused (1)"},
		{[]Proposal{proposal("x", "b", withPort80)}, "jail/old", "[{[a] }]"},
		{[]Proposal{proposal("x", "b", withPort80), proposal("old", "", withVolume)}, "", "[{[a] } {[a] }]"},
		{[]Proposal{proposal("old", "a", withVolume)}, "", "its node a: refused"},
		{[]Proposal{proposal("old", "a")}, "", "[{[b] }]"},
	} {
		if got := fmt.Sprint(Forecast(s.State, tt.proposals, []string{tt.leaving})); !strings.Contains(got, tt.want) {
			t.Errorf("got %s, want %s", got, tt.want)
		}
	}

	if s.dump(t) != before {
		t.Error("the state has changed")
	}
}
