package cluster

import (
	"fmt"
	"testing"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/test/support/must"
)

// withDatabase has it on node-1.
func withDatabase(t *testing.T) *dataModel {
	d := newDataModel(t, simulate(3))
	d.Scale(1)
	d.Append("node-1", 1)

	return d
}

func TestDispute_changesNothingUntilAChoice(t *testing.T) {
	d := withDatabase(t)
	running := d.hosts[0].machine.processes["db-0"]

	d.hosts[1].machine.volumes[dbVolume] = true
	d.labels["node-2"] = d.labels["node-1"]
	d.run(4)

	contains(t, d.hosts[0].received.Jails["db-0"].Withheld, "split brain")
	contains(t, d.hosts[0].machine.processes["db-0"] == running, "true")
	contains(t, second(d.Volumes().Locate(dbVolume, "")), "split brain")
	contains(t, second(d.Volumes().PromoteEmpty(dbVolume)), "split brain")
	contains(t, second(d.Recoveries().Plan(RecoveryRequest{Volume: dbVolume})), "split brain")
	contains(t, second(d.Moves().Begin(dbVolume, clusterapi.MoveRequest{To: "node-3"})), "split brain")
	contains(t, d.promote(""), "--node must name")
	contains(t, d.Volumes().Promote(dbVolume, "node-2", d.labels["node-2"].VolumeIdentity), "has changed meanwhile")

	d.Cut("node-1", false)
	contains(t, d.promote("node-2"), "may still write")
	d.Return("node-1")

	must.Do(d.promote("node-2"))
	d.run(5)
	contains(t, d.Running(), "[node-2]")
	contains(t, d.labels["node-1"].CheckCurrent(dbVolume), "has had epoch 2")
}

func TestChoice_refusals(t *testing.T) {
	d := withDatabase(t)
	contains(t, second(d.Volumes().PromoteEmpty(dbVolume)), "has a copy")

	must.Get(d.Moves().Begin(dbVolume, clusterapi.MoveRequest{To: "node-2"}))
	contains(t, d.promote("node-1"), "is on its way")
}

func TestAccept_waitsForEveryNode(t *testing.T) {
	d := withDatabase(t)
	d.BackUpStore()
	d.Move("node-2")
	d.Cut("node-2", false)

	d.restore(d.store)
	d.run(8)
	contains(t, second(d.Nodes().Approve("node-1")), "node node-2 has not reported")
}

func TestRestore_keepsTheNewestCopyRunning(t *testing.T) {
	d := withDatabase(t)
	d.BackUpStore()
	d.Move("node-2")

	running := d.hosts[1].machine.processes["db-0"]

	d.RestoreStore("")
	contains(t, d.hosts[1].machine.processes["db-0"] == running, "true")
}

func TestRecovery_discardsNoOtherNewVolume(t *testing.T) {
	plan := RecoveryPlan{Sources: []BackupSource{{Volume: "data", From: "data"}, {Volume: "new", From: "new", optional: true}, {Volume: "wal", From: "wal", optional: true}}}

	chosen := must.Get(plan.Choose(map[string][]jailapi.Backup{"data": {{ID: "1"}}, "wal": {{ID: "2"}}}, nil))
	contains(t, fmt.Sprint(len(chosen), plan.Sources[1].Volume), "2wal")
}
