package state

import (
	"testing"

	"github.com/tlspu/keel/api/clusterapi"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/test/support/must"
)

func listingEpoch(epoch uint64) *clusterapi.Report {
	report := listingData()
	report.Volumes[0].VolumeCopy = jailapi.VolumeCopy{VolumeIdentity: jailapi.VolumeIdentity{ID: "x", Epoch: epoch}, Cluster: true}

	return report
}

func TestVolumes_areUnconfirmedIfAnotherCopyMayCount(t *testing.T) {
	for name, prepare := range map[string]func(*State){
		"a node has not reported since a restore": func(s *State) {
			s.Nodes["b"].Restored = true
			place(s, "db", "a", dataVolume)
		},
		"two have one": func(s *State) {
			s.SetReport(s.Nodes["a"], listingEpoch(1))
			s.SetReport(s.Nodes["b"], listingEpoch(1))

			db := apijail.Jail{Metadata: apijail.Metadata{Name: "db"}, Spec: apijail.Spec{Volumes: []apijail.Volume{dataVolume}}}
			s.SaveJail(s.NewJail(JailRecord{Document: db, Node: "a"}))
		},
		"an unapproved node returns with one": func(s *State) {
			place(s, "db", "a", dataVolume)
			s.Nodes["b"].Status = clusterapi.AwaitingApproval
			s.SetReport(s.Nodes["b"], listingEpoch(1))
		},
	} {
		s := twoNodes()
		prepare(s)
		expect(t, name, s.Volumes.BlockReasonOf(s.Jails["db"]) != "", true)
	}
}

func TestVolumes_leadToTheHighestEpoch(t *testing.T) {
	s := twoNodes()
	s.SetReport(s.Nodes["a"], listingEpoch(1))
	s.SetReport(s.Nodes["b"], listingEpoch(2))
	expect(t, "nodes", s.Volumes.Nodes("data"), []string{"b"})
	expect(t, "record", s.Volumes.Recorded["data"], "")

	place(s, "db", "b", dataVolume)
	expect(t, "a jail elsewhere is withheld", s.Volumes.BlockReasonOf(place(s, "other", "a", dataVolume)) != "", true)
}

func TestMarkRestored_trustsNoVolume(t *testing.T) {
	permitted := VolumeRecord{Node: "a", Empty: true, VolumeIdentity: jailapi.VolumeIdentity{ID: "x", Epoch: 2}}
	stored := map[string][]byte{VolumePrefix + "data": Encode(permitted), RelocationKey: Encode(Relocation{})}

	must.Do(MarkRestored(stored))

	records := must.Get(Decode(stored))
	expect(t, "unconfirmed", records.Volumes["data"].Unconfirmed, true)
	expect(t, "permission", records.Volumes["data"].ID, "")
	expect(t, "relocation", records.Relocation, nil)
}
