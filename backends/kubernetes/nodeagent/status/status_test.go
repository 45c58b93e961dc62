package status

import (
	"testing"

	"github.com/tlspu/keel/api/v1alpha1"
)

func TestNeedsUpdate(t *testing.T) {
	good := v1alpha1.NodeStatus{LastResult: v1alpha1.Success, Reason: v1alpha1.ReasonApplied, Changed: true, Message: "configuration applied", ObservedGeneration: 1, TriggerDigest: "a"}
	bad := v1alpha1.NodeStatus{LastResult: v1alpha1.Error, Reason: v1alpha1.ReasonFailed, Message: "disk full", ObservedGeneration: 1, TriggerDigest: "a"}
	idle := good
	idle.Changed, idle.Message = false, "configuration in place"
	with := func(s v1alpha1.NodeStatus, f func(*v1alpha1.NodeStatus)) v1alpha1.NodeStatus { f(&s); return s }
	for _, tt := range []struct {
		name      string
		before, s v1alpha1.NodeStatus
		want      bool
	}{
		{"nothing to do after a change", good, idle, false},
		{"nothing to do again", idle, idle, false},
		{"another change", good, good, true},
		{"a failure", idle, bad, true},
		{"the same failure", bad, bad, false},
		{"another failure", bad, with(bad, func(s *v1alpha1.NodeStatus) { s.Message = "read-only" }), true},
		{"recovered", bad, idle, true},
		{"another generation", idle, with(idle, func(s *v1alpha1.NodeStatus) { s.ObservedGeneration = 2 }), true},
		{"another digest", idle, with(idle, func(s *v1alpha1.NodeStatus) { s.TriggerDigest = "b" }), true},
		{"a pending restart", idle, with(idle, func(s *v1alpha1.NodeStatus) { s.RestartPending = true }), true},
		{"suspended no more", with(idle, func(s *v1alpha1.NodeStatus) { s.Reason = v1alpha1.ReasonSuspended }), idle, true},
	} {
		if got := NeedsUpdate(tt.before, tt.s); got != tt.want {
			t.Errorf("%s: %v, want %v", tt.name, got, tt.want)
		}
	}
}
