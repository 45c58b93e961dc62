package ingress

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/tlspu/keel/api/clusterapi"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/internal/permission"
)

// A jailList is a server that only knows the jails of its host.
type jailList struct {
	server
	all []jailapi.JailStatus
}

func (l jailList) allJails() []jailapi.JailStatus { return l.all }

// exampleNode returns a cluster node with some jails of root's, and the addresses that the node knows.
func exampleNode() (*Controller, addressBook) {
	jail := func(name, address string, labels map[string]string) jailapi.JailStatus {
		doc := &apijail.Jail{Metadata: apijail.Metadata{Name: name, Labels: labels}}

		return jailapi.JailStatus{Name: name, Address: address, Record: jailapi.Record{Spec: doc}}
	}

	connector := func(application string) map[string]string {
		return map[string]string{apijail.ApplicationLabel: application, apijail.ComponentLabel: "tunnel"}
	}

	subnet := netip.MustParsePrefix("10.78.1.0/24")

	c := &Controller{options: Options{Subnet: subnet, OwnPorts: []uint16{7621}, Allowed: permission.Policy{
		Restrict: permission.RestrictCluster,
		Backends: []string{"10.0.0.0/8", "198.51.100.7:81"},
	}}}

	c.nginx.server = jailList{all: []jailapi.JailStatus{
		jail("shop-tunnel", "10.78.1.2", connector("shop")),
		jail("shop-tunnel-2", "10.78.1.3", connector("shop")),
		jail("blog-tunnel", "10.78.1.4", connector("blog")),
		jail("assigned", "10.78.1.5", map[string]string{clusterapi.ClusterLabel: "a"}),
		jail("static", "10.5.0.2", nil),
	}}

	return c, c.addressBook(clusterapi.Network{
		ClusterCIDR: netip.MustParsePrefix("10.78.0.0/16"),
		ServiceCIDR: netip.MustParsePrefix("10.79.0.0/16"),
		Services:    map[string]clusterapi.Endpoints{"probe": {Addresses: []netip.Addr{{}, netip.MustParseAddr("10.78.2.2")}}},
		Routes: map[netip.Prefix]clusterapi.NodeRoute{
			subnet:                                {Address: netip.MustParseAddr("10.0.0.1")},
			netip.MustParsePrefix("10.78.2.0/24"): {Address: netip.MustParseAddr("10.0.0.2")},
		},
	})
}

func TestClients_matchAJailOnlyByName(t *testing.T) {
	_, book := exampleNode()
	all := strings.Fields("10.0.0.1 10.0.0.2 10.5.0.2 10.5.0.3 10.78.1.2 10.78.1.3 10.78.1.4 10.78.1.5 10.78.2.2")

	for _, tt := range []struct {
		entry   string
		isLocal bool
		want    string
	}{
		{"10.0.0.0/8", true, "10.0.0.1 10.5.0.3"},
		{"0.0.0.0/0", false, "10.0.0.1 10.5.0.3"},
		{"10.0.0.2", false, "10.0.0.2"},
		{"10.78.1.2", true, ""},
		{"shop-tunnel", true, "10.78.1.2 10.78.1.3"},
		{"static", true, "10.5.0.2"},
		{"probe", false, "10.78.2.2"},

		// The host and the cluster each have their own names.
		{"shop-tunnel", false, ""},
		{"probe", true, ""},
		{"assigned", true, ""},
	} {
		networks, unmatched := book.clients([]string{tt.entry}, tt.isLocal)

		matched := slices.DeleteFunc(slices.Clone(all), func(client string) bool {
			return !slices.ContainsFunc(networks, func(n netip.Prefix) bool { return n.Contains(netip.MustParseAddr(client)) })
		})

		if got := strings.Join(matched, " "); got != tt.want || (len(unmatched) > 0) != (tt.want == "") {
			t.Errorf("%+v: got %s, unmatched: %v", tt, got, unmatched)
		}
	}
}

func TestCheckAddress(t *testing.T) {
	c, book := exampleNode()

	for backend, want := range map[string][2]string{ // for root, and for the cluster
		"198.51.100.7:81": {"<nil>", "<nil>"},
		"198.51.100.7:82": {"<nil>", "--allow-backend"},
		"10.78.1.1:3000":  {"<nil>", "<nil>"},
		"10.5.0.3:7621":   {"<nil>", "<nil>"},
		"10.78.1.1:7621":  {"Keel itself", "Keel itself"},
		"10.0.0.2:7621":   {"Keel itself", "Keel itself"},
		"10.78.1.1:443":   {"Ingress itself", "Ingress itself"},
		"10.5.0.2:80":     {"name the backend's service", "name the backend's service"},
		"10.79.0.9:80":    {"name the backend's service", "name the backend's service"},
	} {
		for i, isLocal := range []bool{true, false} {
			if got := fmt.Sprint(c.checkAddress(netip.MustParseAddrPort(backend), book, isLocal)); !strings.Contains(got, want[i]) {
				t.Errorf("%s, local: %t: got %s, want %s", backend, isLocal, got, want[i])
			}
		}
	}
}
