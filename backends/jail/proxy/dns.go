package proxy

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"net/netip"
	"os"
	"strings"
	"time"

	"golang.org/x/net/dns/dnsmessage"

	"github.com/tlspu/keel/api/clusterapi"
)

const (
	dnsTimeout = 2 * time.Second
	dnsTTL     = 5
	maxQueries = 512
	// maxForwarded leaves room for service names while the upstream servers are down.
	maxForwarded = maxQueries / 2
	maxPacket    = 4096
)

func (p *Proxy) updateDNS(ctx context.Context, address netip.AddrPort) (err error) {
	if p.stopDNS != nil && address != p.config.DNS {
		p.stopDNS()
		p.stopDNS = nil
	}
	if p.stopDNS == nil && address.IsValid() {
		p.stopDNS, err = p.serveDNS(context.WithoutCancel(ctx), address, hostResolvers)
	}
	return err
}

// serveDNS starts resolving service names over UDP and TCP. Other queries go to the upstream servers.
func (p *Proxy) serveDNS(ctx context.Context, address netip.AddrPort, upstream func() []string) (stop func(), err error) {
	tcp, err := p.listen(ctx, address)
	if err != nil {
		return nil, err
	}
	udp, err := net.ListenPacket("udp4", tcp.Addr().String())
	if err != nil {
		return nil, errors.Join(err, tcp.Close())
	}
	ctx, cancel := context.WithCancel(ctx)
	go accept(tcp, maxQueries, func(conn *net.TCPConn, _ int) {
		for ctx.Err() == nil && conn.SetDeadline(deadline(ctx, 5*dnsTimeout)) == nil {
			query, err := readMessage(conn)
			if err != nil || ctx.Err() != nil || writeMessage(conn, p.resolve(ctx, "tcp", query, upstream)) != nil {
				return
			}
		}
	})
	go func() {
		slots := make(chan struct{}, maxQueries)
		for ctx.Err() == nil {
			query := make([]byte, maxPacket)
			n, client, err := udp.ReadFrom(query)
			if err != nil {
				continue
			}
			slots <- struct{}{}
			go func() {
				if response := p.resolve(ctx, "udp", query[:n], upstream); response != nil {
					_, _ = udp.WriteTo(response, client) // the client retries
				}
				<-slots
			}()
		}
	}()
	return func() {
		cancel()
		_, _ = udp.Close(), tcp.Close()
	}, nil
}

// deadline returns the end of a timeout, or that of ctx if it is earlier.
func deadline(ctx context.Context, timeout time.Duration) time.Time {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	at, _ := ctx.Deadline()
	return at
}

// resolve returns the response to a query, or nil if it is malformed.
func (p *Proxy) resolve(ctx context.Context, network string, query []byte, upstream func() []string) []byte {
	var m dnsmessage.Message
	if m.Unpack(query) != nil || m.Response || len(m.Questions) != 1 {
		return nil
	}
	q := m.Questions[0]
	name, local := strings.CutSuffix(strings.ToLower(q.Name.String()), "."+clusterapi.Domain+".")
	m = dnsmessage.Message{Questions: m.Questions, Header: dnsmessage.Header{
		ID: m.ID, Response: true, Authoritative: local, RecursionDesired: m.RecursionDesired, RecursionAvailable: true,
	}}
	p.mu.RLock()
	service, exists := p.config.Services[name]
	p.mu.RUnlock()
	switch {
	case !local:
		if response := p.forward(ctx, network, query, upstream); response != nil {
			return response
		}
		m.RCode = dnsmessage.RCodeServerFailure
	case !exists:
		m.RCode = dnsmessage.RCodeNameError
	case q.Type == dnsmessage.TypeA:
		m.Answers = []dnsmessage.Resource{{
			Header: dnsmessage.ResourceHeader{Name: q.Name, Class: dnsmessage.ClassINET, TTL: dnsTTL}, Body: &dnsmessage.AResource{A: service.VIP.Addr().As4()},
		}}
	}
	response, _ := m.Pack()
	return response
}

// forward returns the response of an upstream server, or nil.
func (p *Proxy) forward(ctx context.Context, network string, query []byte, upstream func() []string) []byte {
	defer p.forwarding.Add(-1)
	if p.forwarding.Add(1) > maxForwarded {
		return nil
	}
	for _, server := range upstream() {
		if response, err := exchange(ctx, network, server, query); err == nil {
			return response
		}
	}
	return nil
}

func exchange(ctx context.Context, network, server string, query []byte) ([]byte, error) {
	conn, err := net.DialTimeout(network, server, dnsTimeout)
	if err != nil {
		return nil, err
	}
	defer conn.Close() //nolint:errcheck // the response was read
	if err := cmp.Or(conn.SetDeadline(deadline(ctx, dnsTimeout)), writeMessage(conn, query)); err != nil {
		return nil, err
	}
	return readMessage(conn)
}

func writeMessage(conn net.Conn, message []byte) error {
	if _, stream := conn.(*net.TCPConn); stream {
		message = append(binary.BigEndian.AppendUint16(nil, uint16(len(message))), message...)
	}
	_, err := conn.Write(message)
	return err
}

func readMessage(conn net.Conn) ([]byte, error) {
	size, least := uint16(maxPacket), 1
	if _, stream := conn.(*net.TCPConn); stream {
		if err := binary.Read(conn, binary.BigEndian, &size); err != nil {
			return nil, err
		}
		least = int(size)
	}
	message := make([]byte, size)
	n, err := io.ReadAtLeast(conn, message, least)
	return message[:n], err
}

// hostResolvers returns the name servers in the host's resolv.conf.
func hostResolvers() (servers []string) {
	data, _ := os.ReadFile("/etc/resolv.conf") // without servers, queries get SERVFAIL
	for line := range strings.Lines(string(data)) {
		if f := strings.Fields(line); len(f) > 1 && f[0] == "nameserver" {
			servers = append(servers, net.JoinHostPort(f[1], "53"))
		}
	}
	return servers
}
