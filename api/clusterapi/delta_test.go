package clusterapi

import (
	"fmt"
	"net/netip"
	"testing"

	"github.com/google/go-cmp/cmp"

	apijail "github.com/tlspu/keel/api/jail"
)

func TestAssignments_deltaLosesNoChange(t *testing.T) {
	versions := []Assignment{
		{},
		{Generation: 1},
		{Recreate: true},
		{Withheld: "too old"},
		{Volumes: []string{"data"}},
		{Jail: new(apijail.Jail)},
		{Secrets: apijail.BoundSecrets{Values: apijail.SecretValues{"db": {"password": []byte("old")}}}},
		{Secrets: apijail.BoundSecrets{Values: apijail.SecretValues{"db": {"password": []byte("new")}}}},
		{Secrets: apijail.BoundSecrets{Logins: apijail.Logins{[]byte("login")}}},
	}

	for _, before := range versions {
		for _, after := range versions {
			base := &Assignments{Jails: map[string]Assignment{"db": before, "kept": {}, "removed": {}}}
			want := &Assignments{Jails: map[string]Assignment{"db": after, "kept": {}, "added": {}}}

			for _, sent := range []*Assignments{want, want.Since(base)} {
				if diff := cmp.Diff(want, sent.Merge(base)); diff != "" {
					t.Errorf("(-want +got):\n%s", diff)
				}
			}

			if _, ok := base.Jails["removed"]; !ok {
				t.Fatal("the base was modified")
			}
		}
	}
}

func TestReport_deltaLosesNoJail(t *testing.T) {
	base := &Report{Jails: map[string]JailState{"db": {Generation: 1}, "kept": {}, "removed": {}}}
	want := &Report{Jails: map[string]JailState{"db": {Generation: 2}, "kept": {}, "added": {}}}

	if diff := cmp.Diff(want.Jails, want.Since(base).Merge(base).Jails); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}

func TestNetwork_deltaWithdrawsRoutesAndReplicas(t *testing.T) {
	kept := netip.MustParseAddrPort("10.0.0.2:80")
	gone := netip.MustParseAddrPort("10.0.1.2:80")

	base := &Network{
		Routes: map[netip.Prefix]NodeRoute{netip.MustParsePrefix("10.0.1.0/24"): {Address: gone.Addr()}},
		Services: map[string]Endpoints{
			"web":     {Replicas: []netip.AddrPort{kept, gone}, Addresses: []netip.Addr{kept.Addr(), gone.Addr()}},
			"removed": {},
		},
	}
	want := &Network{Services: map[string]Endpoints{
		"web": {Replicas: []netip.AddrPort{kept}, Addresses: []netip.Addr{kept.Addr()}},
	}}

	if got := want.Since(base).Merge(base); fmt.Sprint(got) != fmt.Sprint(want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
