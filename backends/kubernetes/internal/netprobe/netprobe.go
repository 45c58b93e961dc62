// Package netprobe tests connections and name servers, from this process's network or from that of a pod.
package netprobe

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"time"

	"github.com/miekg/dns"
)

// Timeout bounds one probe. It allows for one lost SYN.
const Timeout = 1500 * time.Millisecond

// DNSPort is the port of a name server.
const DNSPort = "53"

// A Network is the path of a network namespace, such as /proc/7/ns/net.
type Network string

// Own is the network of this process.
const Own Network = ""

// ErrDropped means that nothing answered, not even with a refusal.
var ErrDropped = errors.New("no answer")

// ErrNotResolved means that a name server answered with an error.
var ErrNotResolved = errors.New("the name server failed")

// dial accepts only an IP address and a port. A name would be resolved on other threads, in another network.
func (n Network) dial(ctx context.Context, protocol, address string) (conn net.Conn, err error) {
	if _, err := netip.ParseAddrPort(address); err != nil {
		return nil, err
	}

	err = n.enter(func() error {
		conn, err = (&net.Dialer{Timeout: Timeout}).DialContext(ctx, protocol, address)
		return err
	})

	return conn, err
}

// explain replaces an error of package net, which has a port that differs with each attempt.
func explain(address string, err error) error {
	failure, ok := errors.AsType[*net.OpError](err)

	switch {
	case !ok:
		return err
	case failure.Timeout():
		return fmt.Errorf("%w from %s", ErrDropped, address)
	default:
		return fmt.Errorf("%s: %w", address, failure.Err)
	}
}

// Connect opens a TCP connection, and closes it.
func (n Network) Connect(ctx context.Context, address string) error {
	conn, err := n.dial(ctx, "tcp", address)
	if err != nil {
		return explain(address, err)
	}

	return conn.Close()
}

// Resolve asks a name server over UDP whether a name exists. It need not have an IPv4 address.
func (n Network) Resolve(ctx context.Context, server, name string) error {
	conn, err := n.dial(ctx, "udp", server)
	if err != nil {
		return explain(server, err)
	}
	defer conn.Close() //nolint:errcheck // the answer has arrived

	client := dns.Client{Timeout: Timeout}
	query := new(dns.Msg).SetQuestion(dns.Fqdn(name), dns.TypeA)

	answer, _, err := client.ExchangeWithConnContext(ctx, query, &dns.Conn{Conn: conn})
	if err != nil {
		return explain(server, err)
	}
	if answer.Rcode != dns.RcodeSuccess {
		return fmt.Errorf("%w: %s answers %s for %s", ErrNotResolved, server, dns.RcodeToString[answer.Rcode], name)
	}

	return nil
}

// ResolveInCluster asks the cluster DNS at an IP address for the one Service that every cluster has.
func (n Network) ResolveInCluster(ctx context.Context, ip, domain string) error {
	return n.Resolve(ctx, net.JoinHostPort(ip, DNSPort), "kubernetes.default.svc."+domain)
}

// IsRoutable reports whether an IP address and port can be those of another machine. Whoever asks for a probe must not
// learn what listens on the prober's loopback or link.
func IsRoutable(address string) bool {
	target, _ := netip.ParseAddrPort(address) // the zero value is not global

	return target.Addr().WithZone("").IsGlobalUnicast()
}
