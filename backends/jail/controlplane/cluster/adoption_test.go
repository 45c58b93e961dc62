package cluster

import (
	"net/netip"
	"testing"

	"github.com/tlspu/keel/api/clusterapi"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/controlplane/state"
	"github.com/tlspu/keel/test/support/must"
)

func TestAdoption_keepsTheDataOfASingleHost(t *testing.T) {
	s := simulate(1)
	doc, image := serviceDoc("shop-db", 1, "v1")
	doc.Metadata.Labels = map[string]string{apijail.ApplicationLabel: "shop"}
	volume := doc.Metadata.ImageVolumeName("/data")

	check := func(report clusterapi.Report) error {
		s.state.SetReport(s.state.Nodes["node-1"], &report)

		return s.Services().CheckAdoption(doc, []string{"/data"})
	}
	down := clusterapi.Report{Volumes: []jailapi.Volume{{Name: volume}}}

	contains(t, check(clusterapi.Report{}), "<nil>")
	contains(t, check(clusterapi.Report{Jails: map[string]clusterapi.JailState{"shop-db": {}}}), "keel compose down")
	contains(t, check(down), "name: "+volume)

	doc.Spec.Template.Volumes = []apijail.Volume{{Name: volume, MountPath: "/data", Shared: true}}
	contains(t, check(down), "<nil>")

	s.state.Nodes["node-1"].Report.Ingress.States = map[string]clusterapi.IngressState{"site": {Local: true}}
	contains(t, s.Ingresses().Check(ingressDoc("site", "a.test", "")), "its own ingress")

	s.restart()
	contains(t, s.Services().CheckAdoption(doc, []string{"/other"}), "has not reported")

	doc.Spec.Template.Volumes[0].HostPath = "/srv"
	s = simulate(3)
	s.Services().LocateDirectories(&doc.Spec.Template, "node-2")
	s.Services().LocateDirectories(&doc.Spec.Template, "node-3")
	must.Get(s.Services().Apply(doc, image))
	s.run(2)
	contains(t, s.state.Jails["shop-db-0"].Node, "node-2")
}

func TestAccept_isRefusedByAFormerControlPlane(t *testing.T) {
	s := simulate(1)
	s.hosts[0].heartbeat.Store.Term = "restored@1"
	s.run(2)

	contains(t, must.Get(s.Nodes().Get("node-1")).Message, "former control plane")
	contains(t, second(s.Nodes().Approve("node-1")), "restored later")
}

func TestMesh_isKeptForANodeWithIPv6(t *testing.T) {
	records := &state.Records{Nodes: map[string]state.NodeRecord{"a": {Name: "a", Address: netip.MustParseAddrPort("[2001:db8::1]:1")}}}

	contains(t, second(New(testConfig(), "term", records)), "keep network: wireguard")
}

func TestAdoption_waitsForAnUnreachableHost(t *testing.T) {
	s := simulate(2)
	s.run(2)
	s.restore(s.disk)

	doc, _ := serviceDoc("shop-db", 1, "v1")
	doc.Metadata.Labels = map[string]string{apijail.ApplicationLabel: "shop"}
	contains(t, s.Services().CheckAdoption(doc, []string{"/data"}), "has not reported")

	doc.Spec.Template.Volumes = []apijail.Volume{{Name: "data", HostPath: "/srv", Shared: true}}

	s.Services().LocateDirectories(&doc.Spec.Template, "node-2")
	contains(t, s.Services().CheckAdoption(doc, nil), "has not reported")
}

func TestIngress_takesNoHostOfANodesOwnIngress(t *testing.T) {
	s := simulate(2)
	s.run(2)
	s.state.Nodes["node-1"].Report.Ingress.States = map[string]clusterapi.IngressState{"own": {Local: true, Hosts: []string{"*.a.test"}}}

	contains(t, s.Ingresses().Check(ingressDoc("site", "www.a.test", "")), "on node node-1, host www.a.test belongs to the node's own ingress own")
	contains(t, s.Ingresses().Check(ingressDoc("site", "www.a.test", "node-1")), "own ingress own")
	contains(t, s.Ingresses().Check(ingressDoc("site", "www.a.test", "node-2")), "<nil>")
	contains(t, s.Ingresses().Check(ingressDoc("site", "a.test", "node-1")), "<nil>")
}
