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

func TestOrphaned_staysUntilItIsKnownToBeGone(t *testing.T) {
	type lists = map[string]v1alpha1.ObjectList
	type changes = map[string]*v1alpha1.ObjectList

	for name, tt := range map[string]struct {
		orphaned           lists
		orphanedByDeletion lists
		want               changes
	}{
		"a new agent":      {want: changes{}},
		"all is pruned":    {lists{"edited": ""}, lists{}, changes{"edited": nil, "deleted": nil}},
		"a deletion since": {lists{"deleted": ""}, lists{"deleted": "c"}, changes{"deleted": new(v1alpha1.ObjectList("c"))}},
	} {
		store := Store{orphaned: tt.orphaned, orphanedByDeletion: tt.orphanedByDeletion}
		store.opts.Cache = afterDeletion{}
		store.state.object = &v1alpha1.NodeState{Status: v1alpha1.NodeStateStatus{Orphaned: lists{"edited": "a", "deleted": "b"}}}

		if diff := cmp.Diff(tt.want, store.orphanedChanges()); diff != "" {
			t.Errorf("%s (-want +got):\n%s", name, diff)
		}
	}
}

func TestFlush_waitsForWhatIsOrphaned(t *testing.T) {
	for _, isWatching := range []bool{true, false} {
		store := Store{orphaned: map[string]v1alpha1.ObjectList{"edited": "a"}}
		store.opts.Cache = afterDeletion{}
		store.state.synced = isWatching

		if final, err := store.unsent(); final == isWatching || (err != nil) != isWatching {
			t.Errorf("watching the NodeState: %t, final: %t, %v", isWatching, final, err)
		}
	}
}
