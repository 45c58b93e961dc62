package volume

import (
	"strings"
	"testing"
)

func TestExpired_keepsTheLastSnapshotOfEachVolume(t *testing.T) {
	for newest, want := range map[string]int{"a": 0, "b": 0, "a b": 1} {
		all := snapshotList{{Volumes: []string{"a", "b"}}, {Volumes: strings.Fields(newest)}}

		if got := all.expired(1); len(got) != want {
			t.Errorf("beside one of %s: got %v", newest, got)
		}
	}
}
