package proxy

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/miekg/dns"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/backends/jail/internal/netthread"
)

const (
	dnsTimeout     = 2 * time.Second
	dnsIdleTimeout = 10 * time.Second

	// These limits apply to each client separately. maxForwarded limits the queries that are waiting for an upstream
	// server. Queries for service names are answered locally, so that limit does not apply to them.
	maxDNSConnections = 32
	maxForwarded      = 256

	maxPacket = 4096
)

func (p *Proxy) updateDNS(ctx context.Context, address netip.AddrPort) (err error) {
	if p.stopDNS != nil && address != p.config.DNS {
		p.stopDNS()
		p.stopDNS = nil
		p.dnsSockets = nil
	}

	if p.stopDNS == nil && address.IsValid() {
		p.stopDNS, err = p.serveDNS(context.WithoutCancel(ctx), address, hostResolvers)
	}

	return err
}

// serveDNS starts a DNS server that resolves service names over UDP and TCP, and forwards other queries to the upstream
// servers. The returned stop function frees the address without waiting for forwarded queries to finish.
func (p *Proxy) serveDNS(
	ctx context.Context, address netip.AddrPort, upstream func() []string,
) (stop func(), err error) {
	tcp, err := p.listen(ctx, address)
	if err != nil {
		return nil, err
	}

	udp, err := p.listenUDP(addressOf(tcp.Addr()))
	if err != nil {
		return nil, errors.Join(err, tcp.Close())
	}

	stop, err = runDNS(ctx, tcp, udp, func(ctx context.Context, from origin, query *dns.Msg) []byte {
		return p.resolve(ctx, from, query, upstream)
	})
	if err == nil {
		p.dnsSockets = []syscall.Conn{tcp, udp.(syscall.Conn)}
	}

	return stop, err
}

// An origin identifies the client that sent a query, and the protocol that the client used.
type origin struct {
	network string // "udp" or "tcp"
	client  netip.Addr
}

// A resolveFunc returns the response to a query, in wire format.
type resolveFunc func(ctx context.Context, from origin, query *dns.Msg) []byte

// runDNS answers the queries on a TCP and a UDP socket in the background. It takes ownership of both sockets, and
// closes them when stop is called or a server fails to start.
func runDNS(ctx context.Context, tcp net.Listener, udp net.PacketConn, resolve resolveFunc) (stop func(), err error) {
	ctx, cancel := context.WithCancel(ctx)
	handler := dns.HandlerFunc(func(client dns.ResponseWriter, query *dns.Msg) {
		from := origin{network: client.LocalAddr().Network(), client: clientOf(client.RemoteAddr())}
		_, _ = client.Write(resolve(ctx, from, query)) // if the write fails, the client retries
	})

	servers := []*dns.Server{
		{Handler: handler, PacketConn: udp, UDPSize: maxPacket, DecorateReader: newQueryReader},
		{
			DecorateReader: newQueryReader,
			Handler:        handler,
			Listener:       &sharedListener{Listener: tcp, limit: maxDNSConnections},
			ReadTimeout:    dnsIdleTimeout,
			IdleTimeout:    func() time.Duration { return dnsIdleTimeout },
		},
	}

	stop = func() {
		cancel()

		for _, server := range servers {
			_ = server.ShutdownContext(ctx) // the error only says that ctx is done
		}

		// Close the sockets here too, because shutting down a server that never started does not close its socket.
		_ = udp.Close()
		_ = tcp.Close()
	}

	for _, server := range servers {
		if err := startServer(server); err != nil {
			stop()
			return nil, err
		}
	}

	return stop, nil
}

func (p *Proxy) listenUDP(address netip.AddrPort) (net.PacketConn, error) {
	if socket, exists := take(p.inherited.udp, address); exists {
		return socket, nil
	}

	return net.ListenPacket("udp4", address.String())
}

// startServer starts a DNS server in the background. It waits until the server is running, because a server cannot be
// shut down before that.
func startServer(server *dns.Server) error {
	result := make(chan error, 2)
	server.NotifyStartedFunc = func() { result <- nil }

	go func() { result <- server.ActivateAndServe() }()

	return <-result
}

// resolve returns the response to a query, in wire format. It answers names in the cluster's zone itself, and forwards
// lookups of other names to the upstream servers. It refuses those lookups for a jail that has only internal networks.
func (p *Proxy) resolve(ctx context.Context, from origin, query *dns.Msg, upstream func() []string) []byte {
	response := new(dns.Msg).SetReply(query)
	response.RecursionAvailable = true

	if len(query.Question) != 1 {
		response.Rcode = dns.RcodeFormatError
		return pack(response)
	}

	question := query.Question[0]
	name, isService := strings.CutSuffix(strings.ToLower(question.Name), "."+clusterapi.Domain+".")
	if !isService && (!isLookup(query) || p.isInternal(from.client)) {
		return pack(response.SetRcode(query, dns.RcodeRefused))
	}

	if !isService {
		if forwarded := p.forwarder.forward(ctx, from, query, upstream); forwarded != nil {
			return forwarded
		}

		response.Rcode = dns.RcodeServerFailure

		return pack(response)
	}

	found := p.lookup(name)
	response.Authoritative = true

	switch {
	case !found.exists:
		response.Rcode = dns.RcodeNameError
	case question.Qtype == dns.TypeA:
		header := dns.RR_Header{Name: question.Name, Rrtype: dns.TypeA, Class: dns.ClassINET, Ttl: found.ttl}
		for _, address := range found.sample() {
			response.Answer = append(response.Answer, &dns.A{Hdr: header, A: address.AsSlice()})
		}

		response.Truncate(responseLimit(from.network, query))
	}

	return pack(response)
}

func (p *Proxy) isInternal(client netip.Addr) bool {
	p.mu.RLock()
	defer p.mu.RUnlock()

	return slices.Contains(p.config.Internal, client)
}

// A forwarder sends queries to upstream DNS servers. It allows each client at most maxForwarded queries at a time.
type forwarder struct {
	namespace string // the path of the network namespace to send queries from; empty: this process's namespace
	waiting   shares
}

func (f *forwarder) ask(ctx context.Context, network string, query *dns.Msg, server string) ([]byte, error) {
	client := dns.Client{Net: network, Timeout: dnsTimeout}

	var conn *dns.Conn

	err := inNamespace(f.namespace, func() (err error) {
		conn, err = client.DialContext(ctx, server)
		return err
	})
	if err != nil {
		return nil, err
	}
	defer conn.Close() //nolint:errcheck // the response was read

	return exchangeUndecoded(ctx, conn, query)
}

func inNamespace(path string, open func() error) error {
	if path == "" {
		return open()
	}

	return netthread.In(path, open)
}

// forward tries the upstream servers in order, and returns the first response. It returns nil if no server answers, or
// if the client already has too many queries waiting.
func (f *forwarder) forward(ctx context.Context, from origin, query *dns.Msg, upstream func() []string) []byte {
	if !f.waiting.take(from.client, maxForwarded) {
		return nil
	}
	defer f.waiting.release(from.client)

	for _, server := range upstream() {
		response, err := f.ask(ctx, from.network, query, server)
		if err == nil {
			return response
		}
	}

	return nil
}

// responseLimit returns the size of the largest response that a client accepts, in bytes.
func responseLimit(network string, query *dns.Msg) int {
	if network == "tcp" {
		return dns.MaxMsgSize
	}

	if options := query.IsEdns0(); options != nil {
		return int(options.UDPSize())
	}

	return dns.MinMsgSize
}

// hostResolvers returns the name servers in the host's resolv.conf.
func hostResolvers() (servers []string) {
	config, err := dns.ClientConfigFromFile("/etc/resolv.conf")
	if err != nil {
		return nil // without servers, queries are answered with SERVFAIL
	}

	for _, server := range config.Servers {
		servers = append(servers, net.JoinHostPort(server, config.Port))
	}

	return servers
}
