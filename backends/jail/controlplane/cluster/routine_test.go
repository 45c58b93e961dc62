package cluster

import (
	"testing"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/test/support/must"
)

func withOneReplica(t *testing.T) *dataModel {
	d := newDataModel(t, simulate(3))
	d.Scale(1)

	return d
}

func TestBackupSettings_belongToNoRevision(t *testing.T) {
	d := withOneReplica(t)
	daily := func(spec *apijail.Spec) { spec.Volumes[0].Backup.Every = "24h" }
	assigned := func() string { return d.home().received.Jails["db-0"].Jail.Spec.Volumes[0].Backup.Every }

	must.Do(d.applyService("db", 1, "v2", backedUp))
	d.awaitUpdate()

	generation := d.state.Jails["db-0"].Generation

	must.Do(d.applyService("db", 1, "v2", backedUp, daily))
	d.ChangeCredentials()
	contains(t, assigned(), "24h")
	contains(t, d.state.Jails["db-0"].Generation == generation, "true")

	must.Get(d.Services().Undo("db", 0))
	d.awaitUpdate()
	d.checkCredentials()
	contains(t, assigned(), "24h")
	contains(t, d.state.Jails["db-0"].Image.Ref, "v1")
}

func TestApprove_startsNoOldImageOnNewData(t *testing.T) {
	d := withOneReplica(t)
	node := d.home().name

	d.BackUpStore()
	must.Do(d.applyService("db", 1, "v2", backedUp))
	d.awaitUpdate()

	d.restore(d.store)
	d.run(6)
	contains(t, d.Nodes().CheckImages(node), "jail db-0 would go from")
	contains(t, must.Get(d.Nodes().Get(node)).ApprovalObstacle, "--allow-image-change")

	must.Do(d.applyService("db", 1, "v2", backedUp))
	must.Do(d.Nodes().CheckImages(node))
	must.Get(d.Nodes().Approve(node))
	contains(t, d.state.Jails["db-0"].Image.Ref, "v2")
}

func TestApprove_bringsNoSupersededReleaseBack(t *testing.T) {
	for isReleasedAfterBackup, want := range map[bool]string{true: "v2", false: "v1"} {
		d := withOneReplica(t)

		must.Do(d.applyService("web", 3, "v1"))
		d.run(20)
		d.BackUpStore()

		if isReleasedAfterBackup {
			must.Do(d.applyService("web", 3, "v2"))
		} else {
			must.Do(d.applyService("other", 3, "v1"))
		}

		d.run(60)
		d.restore(d.store)
		d.run(6)

		// If the replicas still run the restored version, this is an ordinary rolling update.
		must.Do(d.applyService("web", 3, "v2"))

		for _, name := range []string{"web-0", "web-1", "web-2"} {
			must.Get(d.Nodes().Approve(d.state.Jails[name].Node))
			contains(t, d.state.Jails[name].Image.Ref, want)
		}
	}
}

func TestRecoveries_onlyALostVolumeContinues(t *testing.T) {
	d := withOneReplica(t)
	node := d.home().name

	inPlace := func(request RecoveryRequest) bool {
		request.Volume = dbVolume
		found, _, err := d.Recoveries().InPlace(request)

		return must.Get(found, err) == node
	}

	contains(t, []bool{inPlace(RecoveryRequest{}), inPlace(RecoveryRequest{Node: "other"})}, "[true false]")

	d.Cut(node, true)
	d.DeclareLost(node)
	d.run(3)
	contains(t, inPlace(RecoveryRequest{}), "false")

	plan := must.Get(d.Recoveries().Plan(RecoveryRequest{Volume: dbVolume}))
	own := jailapi.Backup{Series: d.state.Volumes.Record(dbVolume).ID}
	other := jailapi.Backup{ID: "01", Volume: "other", Series: "other"}

	contains(t, plan.Options(plan.Sources[0], own).TakeOver, "true")
	contains(t, plan.Options(plan.Sources[0], other).TakeOver, "false")
	contains(t, second(plan.Choose(map[string][]jailapi.Backup{dbVolume: {other}}, []string{"01"})), "has other data")
}
