package proxy

import (
	"net"
	"net/netip"
	"testing"
	"time"

	"github.com/miekg/dns"

	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/test/support/must"
)

func TestDNS_treatsEachClientByItself(t *testing.T) {
	upstream := startUpstream(t)

	flooder := netip.MustParseAddr("10.0.0.2")
	internal := netip.MustParseAddr("10.0.0.3")
	other := netip.MustParseAddr("10.0.0.4")

	p := Proxy{config: web(netip.MustParseAddrPort("10.79.0.9:80"))}
	p.config.Internal = []netip.Addr{internal}

	for range maxForwarded {
		p.forwarder.waiting.take(flooder, maxForwarded)
	}

	for _, tt := range []struct {
		client netip.Addr
		name   string
		kind   uint16
		want   int
	}{
		{flooder, "example.org.", dns.TypeA, dns.RcodeServerFailure},
		{other, "example.org.", dns.TypeA, dns.RcodeSuccess},
		{other, "example.org.", dns.TypeAXFR, dns.RcodeRefused},
		{internal, "example.org.", dns.TypeA, dns.RcodeRefused},
		{internal, "web.svc.keel.", dns.TypeA, dns.RcodeSuccess},
	} {
		from := origin{network: "udp", client: clientOf(&net.UDPAddr{IP: tt.client.AsSlice()})}
		query := new(dns.Msg).SetQuestion(tt.name, tt.kind)

		if got := unpack(p.resolve(t.Context(), from, query, func() []string { return []string{upstream.String()} })); got.Rcode != tt.want {
			t.Errorf("%+v: got %d", tt, got.Rcode)
		}
	}

	if used := p.forwarder.waiting.used; len(used) != 1 {
		t.Errorf("%v are still counted", used)
	}
}

func TestDNS_limitsTheConnectionsOfAClient(t *testing.T) {
	server := startUpstream(t)

	for i := range maxDNSConnections + 1 {
		conn := must.Get(dns.Dial("tcp", server.String()))
		t.Cleanup(func() { _ = conn.Close() })

		_, _, err := (&dns.Client{Timeout: time.Minute}).ExchangeWithConn(new(dns.Msg).SetQuestion("a.", dns.TypeA), conn)
		if (err == nil) != (i < maxDNSConnections) {
			t.Fatalf("connection %d: %v", i, err)
		}
	}
}

func TestResolver_ofAnInternalJailAsksNoServerOfTheHost(t *testing.T) {
	if servers := newJailResolver(driver.JailResolver{Internal: true}).upstream(); len(servers) > 0 {
		t.Errorf("it asks %v", servers)
	}
}
