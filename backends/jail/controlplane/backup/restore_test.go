package backup

import (
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/tlspu/keel/backends/jail/controlplane/state"
	"github.com/tlspu/keel/backends/jail/controlplane/store"
	"github.com/tlspu/keel/test/support/statetest"
)

func TestCheckReplaceable(t *testing.T) {
	for name, tt := range map[string]struct {
		existing map[string][]byte
		want     bool
	}{
		"empty":              {nil, true},
		"only a CA":          {map[string][]byte{state.CAKey: {}}, false},
		"without its CA":     {map[string][]byte{state.MetaKey: {}}, false},
		"interrupted":        {map[string][]byte{state.CAKey: {}, state.RestoringKey: state.Encode(struct{}{})}, true},
		"of a newer version": {map[string][]byte{state.RestoringKey: []byte(statetest.Newer)}, false},
	} {
		if err := checkReplaceable(tt.existing); (err == nil) != tt.want {
			t.Errorf("%s: got %v", name, err)
		}
	}
}

func TestReplacement_isMarkedUntilItIsComplete(t *testing.T) {
	got := replacement(map[string][]byte{state.RestoringKey: {1}, "old": {1}}, map[string][]byte{"new": {2}})
	want := []store.Write{
		{Key: state.RestoringKey, Value: state.Encode(struct{}{})},
		{Key: "old"},
		{Key: "new", Value: []byte{2}},
		{Key: state.RestoringKey},
	}

	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("writes (-want +got):\n%s", diff)
	}
}

func TestDecode_saysWhatIsWrongWithAFile(t *testing.T) {
	whole, err := Archive{}.Encode()
	if err != nil {
		t.Fatal(err)
	}

	for content, want := range map[string]string{
		"":                           "not a file from keel cluster export",
		"apiVersion: keel/v1":        "not a file from keel cluster export",
		string(whole[:len(whole)-5]): "damaged or incomplete",
	} {
		if _, err := Decode([]byte(content)); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%q: got %v, want %s", content, err, want)
		}
	}
}
