package overview

import (
	"fmt"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/tlspu/keel/api/jailapi"
)

func TestVolumeProblems(t *testing.T) {
	declaring := func(volume string) responses {
		return responses{jailapi.GetJails: `[{"name": "db", "node": "a", "phase": "Running", "ready": true,
			"record": {"spec": {"spec": {"volumes": [` + volume + `]}}}}]`}
	}

	move := func(status string) responses {
		return responses{jailapi.GetMoves: `[{"volumes": ["v"], "from": "a", "to": "b", ` + status + `}]`}
	}

	failedAt := func(clock string) responses {
		event := `[{"object": "volume/v", "reason": "VolumeMoveFailed", "time": "2030-01-01T` + clock + `:00Z"}]`
		return responses{jailapi.GetEvents: event}
	}

	// The volume lists no jails, as when the control plane has no report of it.
	healthy := responses{
		jailapi.GetNodes:   `[{"name": "a", "status": "Alive"}, {"name": "b", "status": "Alive"}]`,
		jailapi.GetVolumes: `[{"name": "v", "node": "a"}]`,
	}

	lost := responses{jailapi.GetNodes: `[{"name": "a", "status": "Dead", "lost": true}]`}
	missing := responses{jailapi.GetVolumes: `[{"name": "v", "node": "a", "missing": true}]`}
	onB := responses{jailapi.GetVolumes: `[{"name": "v", "node": "b"}]`}
	backedUp := declaring(`{"name": "v", "backup": {"secret": "s3", "every": "1h"}}`)
	notBackedUp := declaring(`{"name": "v"}`)
	failed := move(`"phase": "Failed", "failure": "no room"`)

	disk := func(sizeGiB, freeMiB int64) []responses {
		const node = `[{"name": "a", "status": "Alive", "disk": {"size": %d, "free": %d}}]`

		return []responses{{jailapi.GetNodes: fmt.Sprintf(node, sizeGiB<<30, freeMiB<<20)}}
	}

	lowBelow := func(threshold int64) []responses {
		const node = `[{"name": "a", "status": "Alive", "disk": {"size": %d, "free": %d, "lowSpace": %d}}]`

		return []responses{{jailapi.GetNodes: fmt.Sprintf(node, int64(40<<30), int64(3<<30), threshold)}}
	}

	volume := func(fields string) []responses {
		return []responses{{jailapi.GetVolumes: `[{"name": "v", "node": "a", ` + fields + `}]`}}
	}

	tests := []struct {
		name    string
		changes []responses
		want    string // with the last remedy
	}{
		{"healthy", []responses{backedUp}, ""},
		{"lost", []responses{lost, backedUp}, "Volume lost: keel volume restore v --yes"},
		{"lost for good", []responses{lost, notBackedUp}, "Volume lost: keel cluster remove-node a --discard-volumes"},
		{
			"lost while its source has a copy that is newer than the backup",
			[]responses{lost, backedUp, {jailapi.GetMoves: `[{"volumes": ["v"], "from": "b", "phase": "Starting"}]`}},
			"Volume lost: keel cluster remove-node a --discard-volumes",
		},
		{"missing", []responses{missing, backedUp}, "Volume missing: keel volume restore v --yes"},
		{"missing for good", []responses{missing, notBackedUp}, "Volume missing: keel get volumes --node a"},
		{"a directory of the host", []responses{missing, declaring(`{"name": "v", "hostPath": "/srv"}`)}, ""},
		{"a fifth of the disk is free", disk(40, 8000), ""},
		{"a large disk", disk(4000, 100_000), ""},
		{"little space", disk(40, 4000), "Disk almost full: keel volume snapshots VOLUME"},
		{"little space, but more than the agent's threshold", lowBelow(1 << 30), ""},
		{"less than the agent's threshold", lowBelow(5 << 30), "Disk almost full: keel volume snapshots VOLUME"},
		{"no space", disk(40, 0), "Disk full: keel volume snapshots VOLUME"},
		{
			"two writers",
			volume(`"backup": {"otherWriter": "x", "due": "2031-01-01T00:00:00Z"}`),
			"Volume has two writers: keel volume promote v --yes --node a",
		},
		{
			"a split brain",
			volume(`"problem": "x", "copies": [{"node": "a", "inUse": true}, {"node": "b"}]`),
			"Volume blocked: keel volume promote v --node a --yes",
		},
		{"moved", []responses{move(`"phase": "Done"`)}, ""},
		{"moving", []responses{move(`"phase": "Copying"`)}, "Volume moving: keel volume move v --cancel"},
		{
			"taken over, but not listed yet",
			[]responses{missing, backedUp, move(`"phase": "Starting"`)},
			"Volume moving: keel volume move v b",
		},
		{"stuck", []responses{move(`"phase": "Starting", "obstacle": "x"`)}, "Move delayed: keel volume move v b"},
		{
			"another attempt would be refused",
			[]responses{move(`"phase": "Reverting", "failure": "x", "obstacle": "x"`), failedAt("11:59")},
			"Move delayed: keel get nodes",
		},
		{"a failed move", []responses{failed, failedAt("11:59")}, "Move failed: keel volume move v b"},
		{"one of long ago", []responses{failed, failedAt("10:00")}, ""},
		{"one before a recovery", []responses{failed, failedAt("11:59"), onB}, ""},
		{"a cancelled one", []responses{move(`"phase": "Failed", "failure": "it was cancelled"`), failedAt("11:59")}, ""},
	}

	for _, tt := range tests {
		var want []string
		if tt.want != "" {
			want = []string{tt.want}
		}

		got := summarize(problemsOf(t, append([]responses{healthy}, tt.changes...)...))
		if diff := cmp.Diff(want, got); diff != "" {
			t.Errorf("%s: %s", tt.name, diff)
		}
	}
}
