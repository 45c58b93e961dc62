package v1alpha1

import "testing"

func TestGrant_coversOnlyItsRevisions(t *testing.T) {
	grant := Grant{
		NodeConfig: "a",
		Revision:   "1",
		With:       []GrantedRevision{{NodeConfig: "b", Revision: "2"}, {NodeConfig: "c", Revision: "3"}},
		Revoked:    true,
	}

	for name, revision := range map[string]string{"a": "1", "b": "2", "c": "3", "ab": ""} {
		got := grant.For(name)

		if !got.Equal(Grant{NodeConfig: name, Revision: revision, Revoked: true}) || got.Equal(grant) {
			t.Errorf("%s: got %+v", name, got)
		}

		if covers := grant.Covers(name); covers != (revision != "") {
			t.Errorf("%s: covered = %t", name, covers)
		}
	}
}
