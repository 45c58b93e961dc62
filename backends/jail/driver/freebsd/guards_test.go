package freebsd

import (
	"errors"
	"testing"

	"github.com/tlspu/keel/backends/jail/driver"
)

func TestCheckNew_takesNoIncompleteSnapshot(t *testing.T) {
	all := inventory{
		datasets: map[string]properties{"a": {}, "b": {}, "b/child": {}},
		own:      map[string]map[string]string{"old": {"a": "a@old"}},
	}

	for _, tt := range []struct {
		name   string
		volume string
		want   error
	}{
		{"new", "a", nil},
		{"old", "a", driver.ErrExists},
		{"new", "b", driver.ErrBusy},
		{"new", "missing", driver.ErrNotFound},
	} {
		if err := all.checkNew(tt.name, []string{tt.volume}); !errors.Is(err, tt.want) {
			t.Errorf("%+v: got %v", tt, err)
		}
	}
}

func TestParseMark_claimsNoInterfaceOfTheOperator(t *testing.T) {
	for description, want := range map[string]bool{owner + " a": true, "uplink a": false} {
		if _, got := parseMark(description); got != want {
			t.Errorf("%s: got %t", description, got)
		}
	}
}
