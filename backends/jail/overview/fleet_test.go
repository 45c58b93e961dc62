package overview

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/api/jailapi"
)

// responses are JSON bodies by endpoint.
type responses map[string]string

func (r responses) get(_ context.Context, pattern, _ string, into any) error {
	if r[pattern] == "" {
		return nil
	}

	return json.Unmarshal([]byte(r[pattern]), into)
}

func TestProblems(t *testing.T) {
	now := time.Date(2030, 1, 1, 12, 0, 0, 0, time.UTC)

	healthy := responses{
		clusterapi.GetNodes:    `[{"name": "a", "status": "Alive"}]`,
		clusterapi.GetServices: `[{"name": "db", "replicas": 1, "endpoints": ["x"], "converged": true}]`,
		jailapi.GetJails:       `[{"name": "db-0", "node": "a", "phase": "Running", "ready": true}]`,
	}

	const withoutEndpoints = `[{"name": "db", "replicas": 1}]`
	const afterAFailure = `[{"name": "db", "replicas": 1, "endpoints": ["x"], "converged": true, "failure": "bad"}]`

	backup := func(status string) responses {
		return responses{jailapi.GetVolumes: `[{"name": "v", "node": "a", "backup": ` + status + `}]`}
	}

	move := func(status string) responses {
		return responses{
			jailapi.GetVolumes:   `[{"name": "v", "node": "a"}]`,
			clusterapi.GetEvents: `[{"object": "volume/v", "reason": "VolumeMoving"}]`,
			clusterapi.GetMove:   `{"from": "a", "to": "b", ` + status + `}`,
		}
	}

	tests := []struct {
		name    string
		changes responses
		want    []string // with the last remedy
	}{
		{"healthy", nil, nil},
		{
			"the replica of a silent node may still serve",
			responses{
				clusterapi.GetNodes:    `[{"name": "a", "status": "Dead", "platform": "freebsd/amd64"}]`,
				clusterapi.GetServices: withoutEndpoints,
				jailapi.GetJails:       `[{"name": "db-0", "node": "a", "phase": "Unknown"}]`,
			},
			[]string{"Node down: service keel_jail_agent status", "Service may be down: service keel_jail_agent status"},
		},
		{
			"that of a lost node does not",
			responses{
				clusterapi.GetNodes:    `[{"name": "a", "status": "Dead", "lost": true}]`,
				clusterapi.GetServices: withoutEndpoints,
				jailapi.GetJails:       `[{"name": "db-0", "node": "a", "phase": "Unknown"}]`,
			},
			[]string{"Node lost: keel cluster remove-node a --yes", "Service unavailable: systemctl status keel-jail-agent"},
		},
		{
			"no node has room",
			responses{clusterapi.GetServices: withoutEndpoints, jailapi.GetJails: `[{"name": "db-0", "phase": "Pending"}]`},
			[]string{"Service unavailable: keel get nodes -o wide"},
		},
		{
			"a rollback needs no undo",
			responses{clusterapi.GetServices: afterAFailure, clusterapi.GetRevisions: `[{"state": "RolledBack"}]`},
			[]string{"Update failed: keel rollout history service/db"},
		},
		{
			"a halt does",
			responses{clusterapi.GetServices: afterAFailure, clusterapi.GetRevisions: `[{"current": true, "state": "Halted"}]`},
			[]string{"Update halted: keel rollout undo service/db"},
		},
		{
			"a held node",
			responses{clusterapi.GetNodes: `[{"name": "a", "status": "Held"}]`},
			[]string{"Node held: keel cluster accept a"},
		},
		{
			"a jail whose name only resembles that of a replica",
			responses{jailapi.GetJails: `[{"name": "db-01", "node": "a", "phase": "Pending"}]`},
			[]string{"Jail not ready: keel get jails db-01 -o yaml"},
		},
		{"a finished move", move(`"phase": "Done"`), nil},
		{"a move", move(`"phase": "Copying"`), []string{"Volume moving: keel volume move v b"}},
		{"a stuck move", move(`"phase": "Starting", "obstacle": "x"`), []string{"Move waits: keel volume move v b"}},
		{"a failed move", move(`"phase": "Failed", "failure": "x"`), []string{"Move failed: keel volume move v b"}},
		{"a backup that may be running", backup(`{"due": "2030-01-01T11:00:00Z"}`), nil},
		{"an overdue backup", backup(`{"due": "2030-01-01T09:00:00Z"}`), []string{"Backup overdue: keel volume backup v"}},
		{
			"a failed backup",
			backup(`{"due": "2030-01-01T13:00:00Z", "error": "locked"}`),
			[]string{"Backup failing: keel volume backup v"},
		},
	}

	for _, tt := range tests {
		server := maps.Clone(healthy)
		maps.Copy(server, tt.changes)

		f, err := Read(t.Context(), Server{Get: server.get, IsCluster: true}, now)
		if err != nil {
			t.Fatal(err)
		}

		var got []string
		for _, p := range f.Overview().Problems {
			got = append(got, fmt.Sprintf("%s: %s", p.Title, p.Remedies[len(p.Remedies)-1].Command))
		}

		if diff := cmp.Diff(tt.want, got); diff != "" {
			t.Errorf("%s: %s", tt.name, diff)
		}
	}
}
