package v1alpha1

import "testing"

func TestTombstone_ofATombstoneHasTheSameUID(t *testing.T) {
	first := Tombstone("a", "uid", nil)

	if second := Tombstone("a", first.UID, nil); second.UID != first.UID || first.UID == "uid" {
		t.Errorf("got %s, and then %s", first.UID, second.UID)
	}
}
