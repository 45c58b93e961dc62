package proxy

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"os"
	"strings"
	"testing"

	"github.com/miekg/dns"

	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/test/support/must"
)

// startUpstream answers every query with 192.0.2.N, where N is the number of labels in the name.
func startUpstream(t *testing.T) netip.AddrPort {
	address := unused()
	tcp := must.Get(net.Listen("tcp4", address.String()))
	udp := must.Get(net.ListenPacket("udp4", address.String()))

	t.Cleanup(must.Get(runDNS(t.Context(), tcp, udp, func(_ context.Context, _ origin, query *dns.Msg) []byte {
		name := query.Question[0].Name

		response := new(dns.Msg).SetReply(query)
		response.Answer = []dns.RR{must.Get(dns.NewRR(fmt.Sprintf("%s 9 A 192.0.2.%d", name, dns.CountLabel(name))))}

		return pack(response)
	})))

	return address
}

func TestJailResolver(t *testing.T) {
	upstream := startUpstream(t)

	dir := t.TempDir()
	must.Do(os.WriteFile(dir+"/hosts", []byte("10.0.0.2 db   \n#0.0.0.3 gone\n"), 0o600))

	onHost := driver.Resolver{Hosts: dir + "/hosts"}

	tests := []struct {
		config driver.Resolver
		name   string
		kind   uint16
		want   string
	}{
		{onHost, "DB.", dns.TypeA, "NOERROR [DB. 5 IN A 10.0.0.2]"},
		{onHost, "db.", dns.TypeAAAA, "NOERROR []"},
		{onHost, "2.0.0.10.in-addr.arpa.", dns.TypePTR, "NOERROR [2.0.0.10.in-addr.arpa. 5 IN PTR db.]"},
		{onHost, "gone.", dns.TypeA, "NOERROR [gone. 9 IN A 192.0.2.1]"},
		{onHost, "lan.", dns.TypeAXFR, "REFUSED []"},
		{onHost, "lan.", dns.TypeIXFR, "REFUSED []"},
		{driver.Resolver{Hosts: dir}, "db.", dns.TypeA, "SERVFAIL []"},
		{driver.Resolver{Domain: "shop.svc.keel"}, "db.", dns.TypeA, "NOERROR [db. 9 IN A 192.0.2.4]"},

		// Declared servers are only asked from the jail's namespace, which is missing here.
		{driver.Resolver{Servers: []string{"127.0.0.1"}}, "db.", dns.TypeA, "SERVFAIL []"},
	}

	for _, tt := range tests {
		resolver := newJailResolver(driver.JailResolver{Resolver: tt.config, Namespace: dir + "/missing"})
		resolver.upstream = func() []string { return []string{upstream.String()} }

		response := unpack(resolver.resolve(t.Context(), origin{network: "udp"}, new(dns.Msg).SetQuestion(tt.name, tt.kind)))

		got := fmt.Sprint(dns.RcodeToString[response.Rcode], " ", response.Answer)
		if strings.ReplaceAll(got, "\t", " ") != tt.want {
			t.Errorf("%+v, %s: got %s, want %s", tt.config, tt.name, got, tt.want)
		}
	}
}

func TestLocal_relaysAPortUntilItIsRemoved(t *testing.T) {
	for _, protocol := range []string{"tcp", "udp"} {
		port := driver.PortRelay{Protocol: protocol, Target: startUpstream(t), Listen: unused()}
		config := Config{Local: driver.Local{Ports: []driver.PortRelay{port}}}

		ask := func() error {
			_, _, err := (&dns.Client{Net: protocol}).Exchange(new(dns.Msg).SetQuestion("a.", dns.TypeA), port.Listen.String())
			return err
		}

		var first, second Proxy
		must.Get(first.Update(t.Context(), config))

		for range maxFlows + 20 {
			must.Do(ask())
		}

		if must.Get(second.Update(t.Context(), config))[port.Key()] == "" {
			t.Errorf("%s: a port in use is not reported", protocol)
		}

		first.Release(t.Context())

		if ask() == nil {
			t.Errorf("%s: a removed port still answers", protocol)
		}
	}
}
