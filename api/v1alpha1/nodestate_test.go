package v1alpha1

import (
	"testing"
)

func TestNodeState_honoursOnlyValidSlots(t *testing.T) {
	for name, tc := range map[string]struct {
		slot     *SlotSpec
		open     bool
		accepted bool
	}{
		"none":             {},
		"new":              {slot: &SlotSpec{ID: 3, Revisions: []SlotRevision{{NodeConfig: "web"}}}, open: true},
		"new but revoked":  {slot: &SlotSpec{ID: 3, Revisions: []SlotRevision{{NodeConfig: "web"}}, Revoked: true}},
		"used":             {slot: &SlotSpec{ID: 2, Revisions: []SlotRevision{{NodeConfig: "web"}}}, accepted: true},
		"used but revoked": {slot: &SlotSpec{ID: 2, Revisions: []SlotRevision{{NodeConfig: "web"}}, Revoked: true}},
		"used for another": {slot: &SlotSpec{ID: 2, Revisions: []SlotRevision{{NodeConfig: "db"}}}},
	} {
		var s NodeState
		s.Spec.Slot = tc.slot
		s.Status.AcceptedSlotID = 2

		if _, open := s.OpenSlot(); open != tc.open {
			t.Errorf("%s: open = %v", name, open)
		}

		if accepted := s.AcceptedSlot("web").ID != 0; accepted != tc.accepted {
			t.Errorf("%s: accepted = %v", name, accepted)
		}
	}
}
