package drift

import (
	"context"
	"testing"
)

func TestRun_whatBlocksAWrite(t *testing.T) {
	for _, tt := range []struct {
		name     string
		observed Field
		writes   bool
	}{
		{"hint", Field{Value: "old", Hint: "managed by resolvconf"}, true},
		{"note", Field{Value: "old", Note: "destroys data"}, false},
		{"never configured", Field{Value: Unknown{Unset, "no entry"}}, true},
		{"missing source", Field{Value: Unknown{Absent, "not mounted"}}, false},
		{"unreadable", Field{Value: Unknown{Permission, "root only"}}, false},
	} {
		tt.observed.Path = Path{"a"}
		r := Compare(State{{Path: Path{"a"}, Value: "new"}}, State{tt.observed})
		step := Step{Writes: []Path{{"a"}}, Do: func(context.Context) (bool, error) { return true, nil }}
		if o := runSteps(t.Context(), r, []Step{step}, nil)[0]; o.Changed != tt.writes || (r.Refusal() == nil) != tt.writes || r[0].Hint != tt.observed.Hint {
			t.Errorf("%s: outcome %+v, report %+v", tt.name, o, r)
		}
	}
}
