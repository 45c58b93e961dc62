package heartbeat

import (
	"testing"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/controlplane/state"
	"github.com/tlspu/keel/test/support/must"
)

func TestVolumes_tellEachNodeOnlyWhatIsSettledAndItsOwn(t *testing.T) {
	f := newFixture()
	must.Do(f.state.SaveSecret(testSecret()))

	record := state.VolumeRecord{Node: "a", VolumeIdentity: jailapi.VolumeIdentity{ID: "x", Epoch: 1}}
	record.Backup.Secret = testSecret().Metadata.Name
	f.state.SaveVolume("shared", record)

	for node, getsSecret := range map[string]bool{"a": true, "b": false} {
		got := f.volumeAssignment("shared", f.state.Nodes[node])
		expect(t, "Secret of "+node, got.Repository != nil, getsSecret)
		expect(t, "identity", got.Identity, record.VolumeIdentity)
		expect(t, "starts empty", got.StartsEmpty, false)
	}

	record.Unconfirmed = true
	f.state.SaveVolume("shared", record)

	user := apijail.Jail{Spec: apijail.Spec{Volumes: []apijail.Volume{{Name: "shared"}}}}
	withheld := f.assignment(f.state.Nodes["a"], f.state.NewJail(state.JailRecord{Document: user, Node: "a"})).Withheld

	expect(t, "jail", withheld, f.state.Volumes.BlockReason("shared"))
	expect(t, "unconfirmed identity", f.volumeAssignment("shared", f.state.Nodes["a"]).Identity.ID, "")
}

func TestLostHosts_leaveOutANameThatIsInUse(t *testing.T) {
	f := newFixture()
	f.loseC().Hostname = "debian"
	expect(t, "alone", f.lostHosts(), []string{"debian"})

	f.state.Nodes["a"].Hostname = "debian"
	expect(t, "shared", len(f.lostHosts()), 0)
}
