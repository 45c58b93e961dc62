package kube

import (
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/tlspu/keel/api/v1alpha1"
)

// afterDeletion is a Cache that lacks the NodeConfig "deleted".
type afterDeletion struct{ Cache }

func (afterDeletion) Absent(name string) bool { return name == "deleted" }
func (afterDeletion) Err() error              { return nil }

func TestLeftBehind_staysUntilItIsKnownToBeGone(t *testing.T) {
	type lists = map[string]v1alpha1.ObjectList
	type changes = map[string]*v1alpha1.ObjectList

	for name, tt := range map[string]struct {
		leftBehind lists
		abandoned  lists
		want       changes
	}{
		"a new agent":      {want: changes{}},
		"all is pruned":    {lists{"edited": ""}, lists{}, changes{"edited": nil, "deleted": nil}},
		"a deletion since": {lists{"deleted": ""}, lists{"deleted": "c"}, changes{"deleted": new(v1alpha1.ObjectList("c"))}},
	} {
		store := Store{leftBehind: tt.leftBehind, abandoned: tt.abandoned}
		store.opts.Cache = afterDeletion{}
		store.state.object = &v1alpha1.NodeState{Status: v1alpha1.NodeStateStatus{LeftBehind: lists{"edited": "a", "deleted": "b"}}}

		if diff := cmp.Diff(tt.want, store.leftBehindChanges()); diff != "" {
			t.Errorf("%s (-want +got):\n%s", name, diff)
		}
	}
}

func TestFlush_waitsForWhatIsLeftBehind(t *testing.T) {
	for _, isWatching := range []bool{true, false} {
		store := Store{leftBehind: map[string]v1alpha1.ObjectList{"edited": "a"}}
		store.opts.Cache = afterDeletion{}
		store.state.synced = isWatching

		if final, err := store.unsent(); final == isWatching || (err != nil) != isWatching {
			t.Errorf("watching the NodeState: %t, final: %t, %v", isWatching, final, err)
		}
	}
}
