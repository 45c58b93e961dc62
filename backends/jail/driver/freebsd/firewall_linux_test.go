package freebsd

import (
	"net/netip"
	"strings"
	"testing"

	"github.com/tlspu/keel/api/clusterapi"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/driver/isolation"
)

func admit(name, address, application string) func(*isolation.Policy) {
	return func(p *isolation.Policy) {
		p.SetJail(name, isolation.Jail{Address: netip.MustParsePrefix(address + "/24"), Access: apijail.Access{Application: application}})
	}
}

func TestIsolate_isNotPretended(t *testing.T) {
	for shown, isRepairable := range map[string]bool{
		"-a keel-ingress -s nat":    true,
		"-a keel-ingress -s rules":  true,
		"-a keel-ingress -s Tables": true,
		"-s info":                   false,
		"-s rules":                  false,
		"-v -s Interfaces":          false,
	} {
		f := newFixture(t)
		f.must(f.Isolate(t.Context(), admit("a", "10.0.0.2", "")))

		if f.host.pf[shown] = "keel0 (skip)"; len(f.net().Policy.Jails) > 0 {
			t.Errorf("%s: the jail still counts as isolated", shown)
		}

		err := f.Isolate(t.Context(), admit("a", "10.0.0.2", ""))
		if (err == nil) != isRepairable || (len(f.net().Policy.Jails) > 0) != isRepairable {
			t.Errorf("%s: got %v", shown, err)
		}

		f.must(f.Isolate(t.Context(), func(p *isolation.Policy) { p.RemoveJail("a") }))
	}
}

func TestList_ignoresTheTablesOfReplacedRules(t *testing.T) {
	const tables = "-a keel-ingress -s Tables"

	f := newFixture(t)
	f.host.pf[tables] = "keel-old"
	f.must(f.Isolate(t.Context(), admit("a", "10.0.0.2", "")))

	f.host.pf[tables] = strings.TrimPrefix(f.host.pf[tables], "keel-old")

	if f.net().FirewallModified {
		t.Error("the purge of an old table counts as a modification")
	}
}

func TestList_reportsARuleThatBlocksJails(t *testing.T) {
	f := newFixture(t)
	f.must(f.Isolate(t.Context(), admit("a", "10.0.0.2", "")))

	f.host.pf["-s rules"] += "\nblock drop in quick all\n"

	if net := f.net(); net.Blocked == "" || !net.PortsBlocked {
		t.Errorf("got %q, %t", net.Blocked, net.PortsBlocked)
	}
}

func TestIsolate_endsFlowsWithTheirPermission(t *testing.T) {
	f := newFixture(t)
	f.must(f.Isolate(t.Context(), admit("a", "10.0.0.2", "")), f.Isolate(t.Context(), admit("b", "10.0.0.3", "")))

	const between = "all tcp 10.0.0.3:80 <- 10.0.0.2:1 ESTABLISHED:ESTABLISHED\n"
	const outside = "all udp 10.0.0.3:53 (192.0.2.1:53) <- 192.0.2.9:2 MULTIPLE:MULTIPLE\nall udp 192.0.2.9:53 <- 10.0.0.3:3 MULTIPLE:MULTIPLE\n"

	for i, step := range []struct {
		change func(*isolation.Policy)
		states string
		killed int
	}{
		{admit("c", "10.0.0.4", ""), between + outside, 0},
		{admit("b", "10.0.0.3", "shop"), strings.Repeat(between, maxEndedFlows+1), maxEndedFlows},
		{admit("b", "10.0.0.3", "shop"), strings.Repeat(outside, 9000) + between, 1},
		{admit("b", "10.0.0.3", "blog"), outside, 2},
		{admit("successor", "10.0.0.3", ""), outside, 2},
	} {
		f.host.pf["-s states"] = step.states
		f.host.pf["killed"] = ""
		f.must(f.Isolate(t.Context(), step.change))

		if got := strings.Count(f.host.pf["killed"], "\n"); got != step.killed {
			t.Errorf("step %d ended %d flows", i, got)
		}
	}
}

func TestList_noticesAnInterfaceThatTheRulesMiss(t *testing.T) {
	f := newFixture(t)
	f.create()

	for _, name := range []string{"keel0", "kl1a"} {
		f.host.iface("", name).group = ""
		before := f.net().Links["kl1"].Fault
		f.must(f.Network.Attach(t.Context(), f.link))

		if after := f.net().Links["kl1"].Fault; before == "" || after != "" {
			t.Errorf("%s: the fault was %q, and is %q", name, before, after)
		}
	}
}

func TestAnchor_ofANodeInAMesh(t *testing.T) {
	f := newFixture(t)
	c := testCluster()
	c.Mesh = &driver.Mesh{Peers: map[netip.Prefix]clusterapi.NodeRoute{
		netip.MustParsePrefix("10.78.2.0/24"): {Address: netip.MustParseAddr("192.0.2.2")},
	}}

	f.must(f.RequireTunnel(t.Context(), []netip.Prefix{c.Jails}), f.Network.Publish(t.Context(), f.link, apijail.IngressPorts()))
	f.must(firewall{&system{Options: f.host.options()}}.setCluster(t.Context(), c))

	for text, want := range map[string]bool{
		"block drop out quick on ! wg-keel":    true,
		"no rdr inet from any to 10.79.0.0/16": true,  // or nginx would get its own requests to a service
		"192.0.2.2":                            false, // anyone can forge it
	} {
		if strings.Contains(f.host.pf["-a keel-ingress -s nat"], text) != want {
			t.Errorf("%s: want %t", text, want)
		}
	}
}
