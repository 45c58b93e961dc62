package kube

import (
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/tlspu/keel/api/v1alpha1"
)

// afterDeletion is a Cache that lacks the NodeConfig "deleted".
type afterDeletion struct{ Cache }

func (afterDeletion) Absent(name string) bool { return name == "deleted" }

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
