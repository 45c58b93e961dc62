package proxy

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"strconv"
	"strings"

	"github.com/miekg/dns"
	"golang.org/x/net/netutil"
	"golang.org/x/time/rate"

	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/internal/netthread"
)

const (
	// queriesPerSecond limits the work that one jail can cause. Further UDP queries wait in the socket's queue, and the
	// kernel drops them once that queue is full.
	queriesPerSecond = 2000

	// jailTTL is how long a client may cache a jail's address, in seconds. It is short, because the address of a
	// deleted jail is soon assigned to another jail.
	jailTTL = 5
)

// A jailResolver answers the DNS queries of one jail. Its sockets are inside the jail's network namespace, so no other
// jail can impersonate this jail or use up its limits, and the host's firewall cannot block the queries.
type jailResolver struct {
	driver.Resolver

	forwarder forwarder
	upstream  func() []string
}

func newJailResolver(config driver.JailResolver) *jailResolver {
	r := &jailResolver{Resolver: config.Resolver, upstream: hostResolvers}
	// Do not forward an internal jail's queries to the host's name servers. The jail could use them to send data out.
	if config.Internal {
		r.upstream = func() []string { return nil }
	}

	if len(config.Servers) == 0 {
		return r
	}

	var servers []string
	for _, server := range config.Servers {
		servers = append(servers, net.JoinHostPort(server, "53"))
	}

	// Query the declared servers from the jail's namespace. Otherwise a document could make the host send packets to
	// addresses that the jail itself cannot reach.
	r.forwarder.namespace = config.Namespace
	r.upstream = func() []string { return servers }

	return r
}

func serveJail(ctx context.Context, config driver.JailResolver) (stop func(), err error) {
	address := net.JoinHostPort(driver.ResolverIP, strconv.Itoa(driver.ResolverPort))

	var tcp net.Listener
	var udp net.PacketConn

	err = netthread.In(config.Namespace, func() (err error) {
		tcp, err = net.Listen("tcp4", address)
		if err != nil {
			return err
		}

		udp, err = net.ListenPacket("udp4", address)
		if err != nil {
			_ = tcp.Close()
		}

		return err
	})
	if err != nil {
		return nil, fmt.Errorf("start the resolver: %w", err)
	}

	return newJailResolver(config).serve(ctx, tcp, udp, rate.NewLimiter(queriesPerSecond, maxForwarded))
}

func (r *jailResolver) serve(ctx context.Context, tcp net.Listener, udp net.PacketConn, limiter *rate.Limiter) (stop func(), err error) {
	paced := pacedConn{PacketConn: udp, wait: func() error { return limiter.Wait(ctx) }}

	resolve := func(ctx context.Context, from origin, query *dns.Msg) []byte {
		if from.network == "tcp" {
			_ = limiter.Wait(ctx) // it fails only if the server is stopping
		}

		return r.resolve(ctx, from, query)
	}

	return runDNS(ctx, netutil.LimitListener(tcp, maxDNSConnections), paced, resolve)
}

// A pacedConn limits the rate at which packets are read, by calling wait before each read.
type pacedConn struct {
	net.PacketConn

	wait func() error
}

func (c pacedConn) ReadFrom(data []byte) (int, net.Addr, error) {
	if err := c.wait(); err != nil {
		return 0, nil, err
	}

	return c.PacketConn.ReadFrom(data)
}

func (r *jailResolver) resolve(ctx context.Context, from origin, query *dns.Msg) []byte {
	from.client = netip.Addr{} // all queries share one limit, whichever source addresses the jail uses

	response := new(dns.Msg).SetReply(query)
	response.RecursionAvailable = true

	if !isLookup(query) {
		return pack(response.SetRcode(query, dns.RcodeRefused))
	}

	// If the hosts file is unreadable, fail the query. Forwarding it could reveal the name of a jail to an upstream
	// server.
	hosts, err := os.ReadFile(r.Hosts)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return pack(response.SetRcode(query, dns.RcodeServerFailure))
	}

	response.Answer, response.Authoritative = lookupHosts(string(hosts), query.Question[0])
	if response.Authoritative {
		response.Truncate(responseLimit(from.network, query))
		return pack(response)
	}

	if forwarded := r.forward(ctx, from, query); forwarded != nil {
		return forwarded
	}

	return pack(response.SetRcode(query, dns.RcodeServerFailure))
}

// isLookup reports whether a query is an ordinary lookup with one question. It returns false for requests such as zone
// transfers, which an upstream server may allow only because they seem to come from the host.
func isLookup(query *dns.Msg) bool {
	if query.Opcode != dns.OpcodeQuery || len(query.Question) != 1 {
		return false
	}

	kind := query.Question[0].Qtype

	return kind != dns.TypeAXFR && kind != dns.TypeIXFR
}

func (r *jailResolver) forward(ctx context.Context, from origin, query *dns.Msg) []byte {
	name := query.Question[0].Name
	if r.Domain == "" || dns.CountLabel(name) != 1 {
		return r.forwarder.forward(ctx, from, query, r.upstream)
	}

	qualified := query.Copy()
	qualified.Question[0].Name = dns.Fqdn(name + r.Domain)

	return withAddressesOf(query, r.forwarder.forward(ctx, from, qualified, r.upstream))
}

// lookupHosts answers a question from the content of a hosts file with an address and one name on each line. The second
// result says whether the file contains the name, even if there is no record of the requested type.
func lookupHosts(hosts string, question dns.Question) (records []dns.RR, known bool) {
	header := dns.RR_Header{Name: question.Name, Rrtype: question.Qtype, Class: dns.ClassINET, Ttl: jailTTL}

	for line := range strings.Lines(hosts) {
		words := strings.Fields(line)
		if len(words) < 2 {
			continue
		}

		address, err := netip.ParseAddr(words[0])
		if err != nil {
			continue
		}

		name := dns.Fqdn(words[1])

		if question.Qtype == dns.TypePTR {
			if reverse, _ := dns.ReverseAddr(words[0]); strings.EqualFold(reverse, question.Name) {
				return []dns.RR{&dns.PTR{Hdr: header, Ptr: name}}, true
			}
		}

		if !strings.EqualFold(name, question.Name) {
			continue
		}

		known = true

		switch {
		case question.Qtype == dns.TypeA && address.Is4():
			records = append(records, &dns.A{Hdr: header, A: address.AsSlice()})
		case question.Qtype == dns.TypeAAAA && address.Is6():
			records = append(records, &dns.AAAA{Hdr: header, AAAA: address.AsSlice()})
		}
	}

	return records, known
}
