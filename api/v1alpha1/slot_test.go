package v1alpha1

import "testing"

func TestSlot_coversOnlyItsRevisions(t *testing.T) {
	slot := SlotSpec{
		Revisions: []SlotRevision{{NodeConfig: "a", Revision: "1"}, {NodeConfig: "b", Revision: "2"}, {NodeConfig: "c", Revision: "3"}},
		Revoked:   true,
	}

	for name, revision := range map[string]string{"a": "1", "b": "2", "c": "3", "ab": ""} {
		got := slot.For(name)

		if !got.Equal(SlotSpec{Revisions: []SlotRevision{{NodeConfig: name, Revision: revision}}, Revoked: true}) || got.Equal(slot) {
			t.Errorf("%s: got %+v", name, got)
		}

		if covers := slot.Covers(name); covers != (revision != "") {
			t.Errorf("%s: covered = %t", name, covers)
		}
	}
}
