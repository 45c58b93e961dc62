package clusterapi

import (
	"encoding/json"
	"fmt"
	"net/netip"
	"testing"

	"github.com/tlspu/keel/api/jail"
)

func TestNetwork_deltasCarryEveryChangeOfAccess(t *testing.T) {
	// Each of three addresses is in one of two groups, or in none.
	version := func(n int) *Network {
		names := []string{"", "blog", "shop"}
		network := &Network{
			Groups:   map[string]Group{},
			Services: map[string]Endpoints{"db": {Access: jail.Access{Application: names[n%3]}}},
		}

		for i := range byte(3) {
			if name := names[n%3]; name != "" {
				addresses := append(network.Groups[name].Addresses, netip.AddrFrom4([4]byte{10, 0, 0, i}))
				network.Groups[name] = Group{Access: jail.Access{Application: name}, Addresses: addresses}
			}

			n /= 3
		}

		return network
	}

	for pair := range 27 * 27 {
		base := version(pair / 27)
		want := version(pair % 27)

		var delta Network

		data, _ := json.Marshal(want.Since(base))
		if err := json.Unmarshal(data, &delta); err != nil {
			t.Fatal(err)
		}

		if got := delta.Merge(base); fmt.Sprint(got) != fmt.Sprint(want) || fmt.Sprint(base) != fmt.Sprint(version(pair/27)) {
			t.Fatalf("from %v: got %v, want %v", base, got, want)
		}
	}
}

func TestGroupKey_differsWithEachField(t *testing.T) {
	x := []string{"x"}
	seen := map[string]bool{}

	for _, access := range []jail.Access{{}, {Application: "x"}, {Networks: x}, {InternalNetworks: x}, {AllowFrom: x}, {Ingress: true}} {
		if seen[GroupKey(access)] {
			t.Errorf("%+v is in the group of another", access)
		}

		seen[GroupKey(access)] = true
	}
}
