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

	wish := func(name, unfit string, edits ...edit) Wish {
		return Wish{ID: "jail/" + name, Jails: []state.JailRecord{s.jail(name, edits...).JailRecord}, Unfit: map[string]bool{unfit: true}}
	}

	before := s.dump(t)

	for _, tt := range []struct {
		wishes  []Wish
		leaving string
		want    string
	}{
		{[]Wish{wish("x", "", withPort80)}, "", "[{[b] }]"},
		{[]Wish{wish("x", "", withPort80), wish("y", "", withPort80)}, "", "y: no node fits: host port in use (2)"},
		{[]Wish{wish("x", "b", withPort80)}, "", "host port in use (1), refused (1)"},
		{[]Wish{wish("x", "b", withPort80)}, "jail/old", "[{[a] }]"},
		{[]Wish{wish("x", "b", withPort80), wish("old", "", withVolume)}, "", "[{[a] } {[a] }]"},
		{[]Wish{wish("old", "a", withVolume)}, "", "its node a: refused"},
		{[]Wish{wish("old", "a")}, "", "[{[b] }]"},
	} {
		if got := fmt.Sprint(Forecast(s.State, tt.wishes, []string{tt.leaving})); !strings.Contains(got, tt.want) {
			t.Errorf("got %s, want %s", got, tt.want)
		}
	}

	if s.dump(t) != before {
		t.Error("the state has changed")
	}
}
