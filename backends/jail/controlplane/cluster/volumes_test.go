package cluster

import (
	"testing"

	"github.com/tlspu/keel/api/clusterapi"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/test/support/must"
)

func TestForget_onlyAnUnusedVolumeOnItsNode(t *testing.T) {
	s := simulate(2)
	doc, image := serviceDoc("db", 1, "v1")
	doc.Spec.Template.Volumes = append(doc.Spec.Template.Volumes, apijail.Volume{Name: "log", MountPath: "/log"})
	must.Get(s.Services().Apply(doc, image))
	s.run(5)

	contains(t, s.Volumes().CheckUnused("db-0-log", "node-1"), "is in use")
	contains(t, s.Volumes().Forget("db-0-log", "node-1"), "false")

	must.Get(s.Services().Delete("db"))
	s.run(10)

	contains(t, s.Volumes().Forget("db-0-log", "node-2"), "false")
	contains(t, s.Volumes().Forget("db-0-log", "node-1"), "true")
}

func TestRemove_discardsOnlyWhatTheNodeHad(t *testing.T) {
	s := simulate(2)
	must.Get(s.Services().Apply(serviceDoc("db", 2, "v1")))
	s.run(10)

	s.state.SetReport(s.state.Nodes["node-1"], &clusterapi.Report{Volumes: []jailapi.Volume{{Name: "db-0-data"}}})
	s.state.Nodes["node-1"].Status = clusterapi.AwaitingApproval
	contains(t, second(s.Nodes().Remove("node-1", true)), "is AwaitingApproval")
	contains(t, second(s.Nodes().DeclareLost("node-1")), "is AwaitingApproval")

	s.state.Nodes["node-1"].Status = clusterapi.Dead
	contains(t, second(s.Nodes().Remove("node-1", false)), "has the volumes db-0-data:")
	must.Get(s.Nodes().Remove("node-1", true))

	contains(t, s.state.Volumes.Recorded, "map[db-1-data:node-2]")
	contains(t, must.Get(s.Identities().Get("node-1")).Revoked, "true")
}
