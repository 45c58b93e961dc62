package v1alpha1

import (
	"testing"
)

func TestNodeState_honoursOnlyValidGrants(t *testing.T) {
	for name, tc := range map[string]struct {
		grant    *Grant
		open     bool
		accepted bool
	}{
		"none":             {},
		"new":              {grant: &Grant{ID: 3, NodeConfig: "web"}, open: true},
		"new but revoked":  {grant: &Grant{ID: 3, NodeConfig: "web", Revoked: true}},
		"used":             {grant: &Grant{ID: 2, NodeConfig: "web"}, accepted: true},
		"used but revoked": {grant: &Grant{ID: 2, NodeConfig: "web", Revoked: true}},
		"used for another": {grant: &Grant{ID: 2, NodeConfig: "db"}},
	} {
		var s NodeState
		s.Spec.Grant = tc.grant
		s.Status.AcceptedGrantID = 2

		if _, open := s.OpenGrant(); open != tc.open {
			t.Errorf("%s: open = %v", name, open)
		}

		if accepted := s.AcceptedGrant("web").ID != 0; accepted != tc.accepted {
			t.Errorf("%s: accepted = %v", name, accepted)
		}
	}
}
