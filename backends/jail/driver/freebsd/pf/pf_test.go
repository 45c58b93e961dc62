package pf

import (
	"net/netip"
	"strings"
	"testing"

	"github.com/tlspu/keel/test/support/golden"
	"github.com/tlspu/keel/test/support/netpaths"
)

func TestRemedy(t *testing.T) {
	const anchor = `anchor "keel-ingress" all` + "\n"

	for _, tt := range []struct{ filter, interfaces, want string }{
		{"pass quick on lo0 all\nblock drop quick all\npass all\n" + anchor + "pass quick all", "lo0 (skip)\nkeel0", ""},
		{anchor + "block drop in all\n" + `anchor "keel-ingress" inet all`, "", ""},
		{anchor + "block drop in all", "", "below the default"},
		{anchor + `block drop in log (all) inet all label "on error"`, "", "below the default"},
		{anchor + "block drop out all", "", "below the default"},
		{anchor + "block drop inet6 all\nblock drop in proto udp all\nblock drop in on em1 all", "", ""},
		{"pass quick on lo all\n" + anchor, "", ""},
		{"", "", "add to"},
		{`anchor "keel-ingress" on em0 all`, "", "add to"},
		{"pass in quick proto tcp from any to any port = http\n" + anchor, "", "comes first"},
		{"pass quick on ! lo0 all\n" + anchor, "", "comes first"},
		{`anchor "other" all` + "\n" + anchor, "", "comes first"},
		{anchor, "keel0 (skip)\n", "set skip on keel0"},
		{anchor, "bridge (skip)\n", "set skip on bridge"},
		{anchor, "epair (skip)\n", "set skip on epair"},
	} {
		got := Ruleset{"nat-" + anchor + "rdr-" + anchor, tt.filter, tt.interfaces}.Remedy()
		if !strings.Contains(got, tt.want) || (got == "") != (tt.want == "") {
			t.Errorf("%+v: got %q", tt, got)
		}
	}
}

func TestObstacle(t *testing.T) {
	const last = "\nblock drop in quick all"

	for _, tt := range []struct {
		filter      string
		want        string
		closesPorts bool
	}{
		{"block drop in all\n\npass all flags S/SA keep state tagged keel-ingress", "", false},
		{"pass in on em0 inet from 192.0.2.0/24 to any tag LAN", "add ! tagged keel-ingress", false},
		{"pass in on em0 all tag LAN ! tagged keel-ingress\npass out all tag OUT", "", false},
		{`pass in all label "no tag here"`, "", false},
		{"pass in quick proto tcp from any to any port = ssh" + last, "remove quick", true},
		{"pass in quick proto tcp from any to any port = http" + last, "remove quick", false},
		{"pass quick on keel all" + last, "", false},
	} {
		got, closesPorts := Ruleset{Filter: tt.filter}.Obstacle()
		if !strings.Contains(got, tt.want) || (got == "") != (tt.want == "") || closesPorts != tt.closesPorts {
			t.Errorf("%+v: got %q, %t", tt, got, closesPorts)
		}
	}
}

func filterOf(scenario netpaths.Scenario, node int) Filter {
	f := Filter{Policy: scenario.Policy(node)}

	if len(scenario.Nodes) > 1 {
		c := netpaths.Cluster(node)
		f.Policy.SetCluster(c.Subnet, scenario.Network())
		f.Cluster = Cluster{Jails: c.Jails, Services: c.Services, Subnet: c.Subnet, Peers: c.Routes, Frontends: c.Frontends[:2]}
	}

	return f
}

// The driver's TestHost_paths tries the same on a real kernel.
func TestForbids_followsTheTableOfPaths(t *testing.T) {
	for _, scenario := range []netpaths.Scenario{netpaths.OneHost(), netpaths.TwoNodes()} {
		for node := range scenario.Nodes {
			f := filterOf(scenario, node)
			rules := f.Compile()

			for _, p := range scenario.Paths {
				client := scenario.Address(p.From)
				_, departs := f.Policy.Jails[p.From]
				_, arrives := f.Policy.Jails[p.To]

				// The node of an Ingress knows its backends.
				arrives = arrives && f.Cluster.Jails.Contains(client) && p.Via == "" && p.From != "nginx"
				if p.Source == "" && (departs || arrives) && rules.Forbids("tcp", client, scenario.Target(p)) == p.Open {
					t.Errorf("node %d is wrong about %+v", node, p)
				}
			}
		}
	}
}

func TestForbids_theClusterBeforeThereIsATunnel(t *testing.T) {
	scenario := netpaths.TwoNodes()
	f := filterOf(scenario, 1)
	f.Encrypted = []netip.Prefix{f.Cluster.Jails}
	f.Cluster = Cluster{}

	for server, want := range map[string]bool{"web": true, "worker": false} {
		if f.Compile().Forbids("tcp", scenario.Address("db"), scenario.Target(netpaths.Path{To: server})) != want {
			t.Errorf("%s: want %t", server, want)
		}
	}
}

// Run TestHost_paths before you change these files.
func TestCompile_givesTheRulesThatWereTried(t *testing.T) {
	routed := filterOf(netpaths.TwoNodes(), 1)
	mesh := routed
	mesh.Encrypted = []netip.Prefix{routed.Cluster.Jails}
	mesh.Cluster.Peers = map[netip.Prefix]netip.Addr{netpaths.Cluster(0).Subnet: {}}

	for name, f := range map[string]Filter{"routed": routed, "mesh": mesh} {
		rules := f.Compile()
		golden.Check(t, "testdata/"+name+".conf", rules.Head+rules.Tail)
	}
}
