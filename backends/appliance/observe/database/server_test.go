package database

import "testing"

func TestRoleWarning_blocksPromotionAndDemotion(t *testing.T) {
	for roles, want := range map[[2]string]bool{{"replica", "primary"}: true, {"primary", "replica"}: true, {"primary", "primary"}: false} {
		if got := roleWarning(roles[0], roles[1]); (got != "") != want {
			t.Errorf("%s: got %q", roles, got)
		}
	}
}

// A note blocks the correction, which would stop the writes of a promoted server.
func TestReadOnlyReading_ofAReplicaThatHasStopped(t *testing.T) {
	for _, replicating := range []bool{false, true} {
		r := server{role: "replica", readOnly: "OFF", replicating: replicating}.readOnlyReading()

		if (r.Note == "") != replicating {
			t.Errorf("replicating: %t; got %q", replicating, r.Note)
		}
	}
}
