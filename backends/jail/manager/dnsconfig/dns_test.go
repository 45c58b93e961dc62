package dnsconfig

import (
	"os"
	"testing"

	"github.com/google/go-cmp/cmp"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/test/support/must"
)

func TestHosts_overASharedNetwork(t *testing.T) {
	jails := []Jail{
		newJail("proxy", "10.0.0.2", "", "proxy", "web"),
		newJail("shop", "10.0.0.3", "", "shop", "web", "storefront", "blog"),
		newJail("blog", "10.0.0.4", "", "blog", "hidden"),
	}

	jails[0].Spec.Network.Networks = []string{"edge"}
	jails[1].Spec.Network.Networks = []string{"edge", "inner"}
	jails[2].Spec.Network.Networks = []string{"inner"}

	want := append(loopbackHosts(), "10.0.0.2 web", "10.0.0.2 proxy", "10.0.0.3 shop", "10.0.0.4 blog", "10.0.0.3 storefront")
	if diff := cmp.Diff(want, viewOf(jails[0]).lines(jails)); diff != "" {
		t.Error(diff)
	}

	if jails[0].SharedHosts("") == newJail("other", "10.0.0.5", "", "proxy").SharedHosts("") {
		t.Error("a jail without that network gets the same file")
	}
}

func TestDNS(t *testing.T) {
	const (
		remote = "nameserver 192.0.2.53\nsearch lan\n"
		own    = "nameserver 127.0.0.11\nsearch lan\n"
	)

	plain := newJail("web", "10.0.0.2", "", "")
	inShop := newJail("web", "10.0.0.2", "", "shop")

	servers := []string{"192.0.2.53"}
	declaring := newJail("web", "10.0.0.2", "", "shop")
	declaring.Spec.DNSConfig = &apijail.DNSConfig{Nameservers: servers, Searches: []string{"lan"}}

	tests := []struct {
		name     string
		jail     Jail
		hostsDir string
		host     string
		want     DNS
	}{
		{"a plain jail", plain, "/d", remote, DNS{remote, nil}},
		{"only loopback", plain, "/d", "nameserver ::1\nsearch lan", DNS{own, &driver.Resolver{Jail: "web", Hosts: plain.SharedHosts("/d")}}},
		{"an application", inShop, "/d", remote, DNS{own, &driver.Resolver{Jail: "web", Hosts: inShop.SharedHosts("/d")}}},
		{"its own servers", declaring, "/d", "", DNS{own, &driver.Resolver{Jail: "web", Hosts: inShop.SharedHosts("/d"), Servers: servers}}},
		{"a cluster", declaring, "", "", DNS{remote, &driver.Resolver{Jail: "web", Servers: servers, Domain: "lan"}}},
	}

	for _, tt := range tests {
		file := t.TempDir() + "/resolv.conf"
		must.NoError(t, os.WriteFile(file, []byte(tt.host), 0o600))

		got, err := tt.jail.DNS(tt.hostsDir, []string{file})
		must.NoError(t, err)

		if diff := cmp.Diff(tt.want, got); diff != "" {
			t.Errorf("%s: %s", tt.name, diff)
		}
	}
}
