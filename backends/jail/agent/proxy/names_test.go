package proxy

import (
	"fmt"
	"net/netip"
	"slices"
	"testing"

	"github.com/miekg/dns"

	"github.com/tlspu/keel/api/clusterapi"
)

func TestNames(t *testing.T) {
	first := netip.MustParseAddr("10.78.1.2")
	third := netip.MustParseAddr("10.78.2.2")
	addresses := []netip.Addr{first, {}, third}
	noPort := netip.MustParseAddrPort("10.79.0.8:0")

	services := map[string]clusterapi.Endpoints{
		"web":      {VIP: netip.MustParseAddrPort("10.79.0.9:80"), Addresses: addresses, Aliases: []string{"www.shop"}},
		"dns":      {VIP: noPort, OtherPorts: []clusterapi.Port{{Number: 53, UDP: true}}},
		"worker":   {VIP: noPort, Addresses: addresses, Replicas: []netip.AddrPort{netip.AddrPortFrom(third, 0)}},
		"starting": {VIP: noPort, Addresses: addresses},
		"jail/job": {Addresses: addresses[:1], Aliases: []string{"job.shop"}},
	}

	p := Proxy{config: Config{Services: services}, aliases: indexAliases(services)}

	tests := map[string]string{
		"web":          "[10.79.0.9]",
		"www.shop":     "[10.79.0.9]",
		"dns":          "[10.79.0.8]",
		"worker":       "[10.78.2.2]",
		"starting":     "[10.78.1.2 10.78.2.2]",
		"job.shop":     "[10.78.1.2]",
		"web-0":        "[10.78.1.2]",
		"web-2.web":    "[10.78.2.2]",
		"web-1":        "NXDOMAIN",
		"web-3":        "NXDOMAIN",
		"web-00":       "NXDOMAIN",
		"web-0.worker": "NXDOMAIN",
		"www":          "NXDOMAIN",
	}

	for name, want := range tests {
		response := unpack(p.resolve(t.Context(), origin{network: "udp"}, new(dns.Msg).SetQuestion(name+".svc.keel.", dns.TypeA), nil))

		var found []string
		for _, answer := range response.Answer {
			found = append(found, answer.(*dns.A).A.String())
		}

		got := fmt.Sprint(slices.Sorted(slices.Values(found)))
		if response.Rcode != dns.RcodeSuccess {
			got = dns.RcodeToString[response.Rcode]
		}

		if got != want {
			t.Errorf("%s: got %s, want %s", name, got, want)
		}
	}
}

func TestDNS_forwardsOnlyLookupsOfJailsThatMayLeave(t *testing.T) {
	internal := netip.MustParseAddr("10.0.0.3")
	p := Proxy{config: Config{Internal: []netip.Addr{internal.Prev(), internal}}}

	for name, tt := range map[string]struct {
		client netip.Addr
		query  *dns.Msg
		want   int
	}{
		"a lookup":         {internal.Next(), new(dns.Msg).SetQuestion("a.", dns.TypeA), dns.RcodeServerFailure},
		"an update":        {internal.Next(), new(dns.Msg).SetUpdate("a."), dns.RcodeRefused},
		"a transfer":       {internal.Next(), new(dns.Msg).SetAxfr("a."), dns.RcodeRefused},
		"an internal jail": {internal, new(dns.Msg).SetQuestion("a.svc.keel.evil.", dns.TypeA), dns.RcodeRefused},
	} {
		got := unpack(p.resolve(t.Context(), origin{network: "udp", client: tt.client}, tt.query, func() []string { return nil }))
		if got.Rcode != tt.want {
			t.Errorf("%s: got %s", name, dns.RcodeToString[got.Rcode])
		}
	}
}
