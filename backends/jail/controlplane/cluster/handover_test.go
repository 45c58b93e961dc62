package cluster

import (
	"testing"

	"github.com/tlspu/keel/api/clusterapi"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
)

func TestHandover_keepsTheDataOfASingleHost(t *testing.T) {
	s := simulate(1)
	doc, _ := serviceDoc("shop-db", 1, "v1")
	doc.Metadata.Labels = map[string]string{apijail.ApplicationLabel: "shop"}
	volume := doc.Metadata.ImageVolumeName("/data")

	check := func(report clusterapi.Report) error {
		s.state.SetReport(s.state.Nodes["node-1"], &report)

		return s.Services().CheckHandover(doc, []string{"/data"})
	}
	down := clusterapi.Report{Volumes: []jailapi.Volume{{Name: volume}}}

	contains(t, check(clusterapi.Report{}), "<nil>")
	contains(t, check(clusterapi.Report{Jails: map[string]clusterapi.JailState{"shop-db": {}}}), "keel compose down")
	contains(t, check(down), "name: "+volume)

	doc.Spec.Template.Volumes = []apijail.Volume{{Name: volume, MountPath: "/data", Shared: true}}
	contains(t, check(down), "<nil>")
}
