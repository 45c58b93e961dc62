// Package netprobe tests TCP connections and name servers. Each probe runs in a Network, which is the network namespace
// of either this process or a pod. The node agent, the controller and the check Pod use the probes for the health
// checks of a rollout.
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

// Timeout limits one probe. It is long enough for TCP to retransmit one lost SYN.
const Timeout = 1500 * time.Millisecond

// DNSPort is the port of a name server.
const DNSPort = "53"

// A Network is the path of a network namespace, such as /proc/7/ns/net.
type Network string

// Own is the network namespace of this process.
const Own Network = ""

// ErrDropped means that a probe timed out without any answer. A refused connection is a different error.
var ErrDropped = errors.New("no answer")

// ErrNotResolved means that a name server answered with an error.
var ErrNotResolved = errors.New("the name server failed")

// dial opens a connection from this network namespace. The address must be an IP address with a port. A host name is
// rejected, because Go would resolve it on other threads, which are in a different namespace.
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

// explain rewrites an error of package net so that its text is the same on every attempt. The original text includes
// the local port, which changes. A timeout becomes ErrDropped.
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

// Connect tests whether an address, given as IP:PORT, accepts a TCP connection. It closes the connection immediately.
func (n Network) Connect(ctx context.Context, address string) error {
	conn, err := n.dial(ctx, "tcp", address)
	if err != nil {
		return explain(address, err)
	}

	return conn.Close()
}

// Resolve asks a name server, given as IP:PORT, for a name over UDP, and returns nil if the name exists. The name need
// not have an IPv4 address.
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

// ResolveInCluster tests the cluster DNS server at the given IP address by resolving the kubernetes Service, which
// every cluster has.
func (n Network) ResolveInCluster(ctx context.Context, ip, domain string) error {
	return n.Resolve(ctx, net.JoinHostPort(ip, DNSPort), "kubernetes.default.svc."+domain)
}

// IsRoutable reports whether an address, given as IP:PORT, can belong to another machine. Check this before probing an
// address that someone else has supplied. Otherwise they could find out what listens on the prober's loopback and
// link-local addresses.
func IsRoutable(address string) bool {
	target, _ := netip.ParseAddrPort(address) // an invalid address yields the zero value, which is not global

	return target.Addr().WithZone("").IsGlobalUnicast()
}
