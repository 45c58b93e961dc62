package isolation

import (
	"net/netip"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/tlspu/keel/api/clusterapi"
	apijail "github.com/tlspu/keel/api/jail"
)

func address(text string) netip.Addr { return netip.MustParseAddr("10.0." + text) }

func jailOf(text string, access apijail.Access) Jail {
	return Jail{Address: netip.PrefixFrom(address(text), 24), Access: access}
}

func app(name string, networks ...string) apijail.Access {
	return apijail.Access{Application: name, Networks: networks}
}

// node has the subnet 10.0.0.0/24.
func node() *Policy {
	p := &Policy{BackendJails: []string{"blog", "gone"}, BackendServices: []string{"api"}}

	p.SetJail("former", jailOf("0.2", app("blog", "blog")))
	p.SetJail("web", jailOf("0.2", app("shop", "front", "back")))
	p.SetJail("db", Jail{Address: netip.MustParsePrefix("10.0.0.3/24"), Access: app("shop", "back"), Metadata: true})
	p.SetJail("blog", jailOf("0.4", app("blog", "blog")))
	p.SetJail("plain", jailOf("0.5", app("")))
	p.SetJail("nginx", jailOf("0.6", apijail.Access{Ingress: true}))

	cache := apijail.Access{Application: "shop", Networks: []string{"back"}, InternalNetworks: []string{"back"}}

	p.SetCluster(netip.MustParsePrefix("10.0.0.0/24"), clusterapi.Network{
		Groups: map[string]clusterapi.Group{
			"cache": {Access: cache, Addresses: []netip.Addr{address("0.4"), address("1.2")}}, // the first is outdated
			"mail":  {Access: apijail.Access{Application: "mail", AllowFrom: []string{"blog"}}, Addresses: []netip.Addr{address("1.3")}},
			"nginx": {Access: apijail.Access{Ingress: true}, Addresses: []netip.Addr{address("1.4")}},
		},
		Services: map[string]clusterapi.Endpoints{
			"api":        {VIP: netip.AddrPortFrom(address("9.2"), 80), Access: app("shop", "front")},
			"jail/named": {},
		},
	})

	return p
}

func TestRules(t *testing.T) {
	type paths struct {
		To       string
		From     string // of other nodes
		Internal bool
		Metadata bool
	}

	list := func(zones []Zone, members map[Zone][]netip.Addr) string {
		var all []string

		for _, zone := range zones {
			for _, member := range members[zone] {
				all = append(all, strings.TrimPrefix(member.String(), "10.0."))
			}
		}

		slices.Sort(all)

		return strings.Join(slices.Compact(all), " ")
	}

	policy := node()
	rules := policy.Rules()
	got := map[string]paths{}

	for name, jail := range policy.Jails {
		may := rules.Jails[jail.Address.Addr()]
		got[name] = paths{list(may.ClientIn, rules.Servers), list(may.ServerIn, rules.RemoteClients), may.Internal, may.Metadata}
	}

	want := map[string]paths{
		"web":   {To: "0.2 0.3 1.2 9.2", From: "1.2 1.4"},
		"db":    {To: "0.2 0.3 1.2", From: "1.2 1.4", Internal: true},
		"blog":  {To: "0.4 1.3", From: "1.4"},
		"plain": {To: "0.5 0.6 1.4", From: "1.4"},
		"nginx": {To: "0.4 0.5 0.6 1.4 9.2", From: "1.4"},
	}

	if diff := cmp.Diff(want, got); diff != "" || len(rules.Known) != 9 {
		t.Errorf("%v are known; paths (-want +got):\n%s", rules.Known, diff)
	}
}

func TestPolicy_copiesAreIndependent(t *testing.T) {
	original := node()
	changed := *original

	changed.RemoveJail("web")
	changed.SetJail("vault", jailOf("0.7", apijail.Access{Networks: []string{"v"}, InternalNetworks: []string{"v"}}))

	if !reflect.DeepEqual(original, node()) || len(changed.Jails) != 5 || !changed.Internal()["vault"].IsValid() {
		t.Errorf("got %v and %v", original, changed)
	}
}

func TestExplain(t *testing.T) {
	tests := []struct{ from, to, want string }{
		{"blog", "10.0.0.3", "jail db: add blog to the allowFrom"},
		{"blog", "10.0.1.2", "10.0.1.2 of shop: add blog"},
		{"blog", "10.0.1.9", ""}, // a jail has moved away
		{"plain", "10.0.0.3", "add back to this jail's network.networks"},
		{"db", "10.0.9.2", "service api: add both to a common network"},
		{"db", "192.0.2.1", "a network that is not internal"},
		{"web", "169.254.169.254", "add shop to the agent's --allow-metadata"},
		{"web", "100.100.100.200", "--allow-metadata"},
		{"web", "168.63.129.16", "--allow-metadata"},
		{"blog", "10.0.1.3", ""}, // it is allowed by now
		{"blog", "10.0.0.9", ""}, // it is gone
	}

	for _, tt := range tests {
		p := node()
		refusal := Refusal{Address: netip.MustParseAddr(tt.to), InCluster: strings.HasPrefix(tt.to, "10.")}

		got := p.Explain(tt.from, Refusals{p.Jails[tt.from].Address.Addr(): {refusal}})
		if !strings.Contains(got, tt.want) || (got == "") != (tt.want == "") {
			t.Errorf("%s to %s: got %q, want %q", tt.from, tt.to, got, tt.want)
		}
	}
}

// A change that the text lacks would not be drift, and so never take effect.
func TestJail_stringHasEveryField(t *testing.T) {
	x := []string{"x"}
	seen := map[string]bool{}

	for _, jail := range []Jail{
		{}, {Metadata: true}, jailOf("0.2", app("")), {Access: app("x")}, {Access: app("", "x")},
		{Access: apijail.Access{InternalNetworks: x}}, {Access: apijail.Access{AllowFrom: x}},
	} {
		if seen[jail.String()] {
			t.Errorf("%#v looks like another", jail)
		}

		seen[jail.String()] = true
	}
}

func TestOwners_passAnAddressOnLast(t *testing.T) {
	owners := Owners{address("0.2"): "shop"}

	for _, tt := range []struct{ application, lastFree, want string }{
		{"shop", "0.6", "0.2"},
		{"blog", "0.6", "0.3"},
		{"blog", "0.2", "0.2"},
	} {
		isFree := func(a netip.Addr) bool { return a.Compare(address(tt.lastFree)) <= 0 }

		if got, _ := owners.Choose(netip.MustParsePrefix("10.0.0.0/29"), tt.application, isFree); got != address(tt.want) {
			t.Errorf("%+v: got %s", tt, got)
		}
	}
}

func TestAllows_onlyInTheDeclaredDirection(t *testing.T) {
	mail := apijail.Access{Application: "mail", AllowFrom: []string{"blog", "shop"}}

	for name, tt := range map[string]struct {
		client, server apijail.Access
		want           bool
	}{
		"the second application":         {app("shop"), mail, true},
		"the way back":                   {mail, app("shop"), false},
		"both are open to a third":       {mail, mail, false},
		"a network with an allowed name": {app("other", "shop"), mail, false},
		"a network with a zone's name":   {app("other", string(Unaffiliated)), app(""), false},
		"no application":                 {app(""), mail, false},
		"separate networks":              {app("shop", "a"), app("shop", "b"), false},
	} {
		if got := Allows(tt.client, tt.server); got != tt.want {
			t.Errorf("%s: got %v, want %v", name, got, tt.want)
		}
	}
}

func TestMetadataRanges_includeThoseForContainers(t *testing.T) {
	for _, text := range []string{"169.254.170.2", "169.254.0.23"} {
		covers := func(r netip.Prefix) bool { return r.Contains(netip.MustParseAddr(text)) }
		if !slices.ContainsFunc(apijail.MetadataRanges(), covers) {
			t.Errorf("%s is open", text)
		}
	}
}

func TestInternal_honoursEveryNetwork(t *testing.T) {
	var p Policy

	p.SetJail("db", jailOf("0.2", apijail.Access{Networks: []string{"a", "b"}, InternalNetworks: []string{"a", "b"}}))
	p.SetJail("guest", jailOf("0.3", app("", "b")))

	if got := p.Internal(); len(got) != 2 {
		t.Errorf("got %v, want both", got)
	}
}

func TestVacated(t *testing.T) {
	after := node()
	after.SetJail("web", jailOf("0.2", app("shop", "front")))
	after.SetJail("blog", jailOf("0.4", app("shop")))
	after.SetJail("successor", jailOf("0.5", app("")))

	got := Vacated(*node(), *after)
	slices.SortFunc(got, netip.Addr.Compare)

	if want := []netip.Addr{address("0.4"), address("0.5")}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
