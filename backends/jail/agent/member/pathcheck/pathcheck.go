// Package pathcheck tests whether the traffic of jails gets to other nodes and back.
//
// A node pings from its own address among the jails to replicas on a peer, and to that peer's address. These packets
// take the routes, the tunnel and the firewalls that those of jails take. Kernels answer them, so the result does not
// depend on the peer's agent.
package pathcheck

import (
	"context"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"sync/atomic"
	"time"

	"github.com/tlspu/keel/api/clusterapi"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/core/wait"
)

const (
	interval = 2 * time.Second
	// brokenAfter is the number of rounds in a row in which a path must fail.
	brokenAfter = 3
	// maxReplicas limits those that are asked on one peer.
	maxReplicas = 3
)

// An echo is one ping.
type echo struct {
	to    netip.Addr
	large bool // it fills the MTU of the jails
}

// A Checker tests the paths from one node.
type Checker struct {
	subnet netip.Prefix
	// ping returns the echoes that were answered in time.
	ping func(ctx context.Context, source netip.Addr, echoes []echo) (map[echo]bool, error)
	// hasRoute reports whether the host can send to an address.
	hasRoute func(netip.Addr) bool

	failures map[netip.Prefix]int
	broken   atomic.Pointer[[]clusterapi.BrokenPath]
}

// New returns the Checker of the node with a subnet. It does no I/O.
func New(subnet netip.Prefix) *Checker {
	return &Checker{subnet: subnet, ping: ping, hasRoute: hasRoute}
}

// Broken returns the latest result. It is safe for concurrent use.
func (c *Checker) Broken() []clusterapi.BrokenPath {
	if broken := c.broken.Load(); broken != nil {
		return *broken
	}

	return nil
}

// Run tests until ctx is done. It needs root.
func (c *Checker) Run(ctx context.Context, current func() clusterapi.Network) {
	var peers []peer
	var version clusterapi.Position

	for wait.Sleep(ctx, interval) == nil {
		if network := current(); network.Position != version {
			version = network.Position
			peers = choosePeers(c.subnet, network)
		}

		c.round(ctx, peers)
	}
}

// A peer is a node whose path is tested.
type peer struct {
	subnet    netip.Prefix
	address   netip.Addr
	encrypted bool
	replicas  []netip.Addr
}

func (p peer) gateway() netip.Addr { return apijail.Gateway(p.subnet).Addr() }

// choosePeers returns the nodes that follow in the ring of subnets, so that each node is tested by as many as it tests.
func choosePeers(own netip.Prefix, network clusterapi.Network) []peer {
	ring := slices.SortedFunc(maps.Keys(network.Routes), netip.Prefix.Compare)

	at := slices.Index(ring, own)
	if at < 0 {
		return nil // this node is fenced
	}

	peers := make([]peer, min(len(ring)-1, clusterapi.MaxPaths))
	for i := range peers {
		subnet := ring[(at+1+i)%len(ring)]

		peers[i] = peer{
			subnet:    subnet,
			address:   network.Routes[subnet].Address,
			encrypted: network.Encrypted,
			replicas:  replicasIn(subnet, network.Services),
		}
	}

	return peers
}

func replicasIn(subnet netip.Prefix, services map[string]clusterapi.Endpoints) (found []netip.Addr) {
	for _, service := range services {
		first, _ := slices.BinarySearchFunc(service.Replicas, netip.AddrPortFrom(subnet.Addr(), 0), netip.AddrPort.Compare)
		if first < len(service.Replicas) && subnet.Contains(service.Replicas[first].Addr()) {
			found = append(found, service.Replicas[first].Addr())
		}

		if len(found) == maxReplicas {
			break
		}
	}

	return found
}

func (c *Checker) round(ctx context.Context, peers []peer) {
	var echoes []echo

	for _, p := range peers {
		for _, target := range append([]netip.Addr{p.gateway()}, p.replicas...) {
			echoes = append(echoes, echo{to: target}, echo{to: target, large: true})
		}
	}

	answered, err := c.ping(ctx, apijail.Gateway(c.subnet).Addr(), echoes)

	var broken []clusterapi.BrokenPath
	failures := map[netip.Prefix]int{}

	for _, p := range peers {
		path := c.evaluate(p, answered)
		if err != nil {
			path.Cause = "the path cannot be tested: " + err.Error()
		}

		if path.Cause != "" {
			failures[p.subnet] = c.failures[p.subnet] + 1
		}
		if failures[p.subnet] >= brokenAfter {
			broken = append(broken, path)
		}
	}

	c.failures = failures
	c.broken.Store(&broken)
}

// evaluate returns no Cause for a path that works. Replicas count for more than their node, which may ignore pings.
func (c *Checker) evaluate(p peer, answered map[echo]bool) clusterapi.BrokenPath {
	targets := p.replicas
	if len(targets) == 0 {
		targets = []netip.Addr{p.gateway()}
	}

	answersSmall := func(target netip.Addr) bool { return answered[echo{to: target}] }
	answersLarge := func(target netip.Addr) bool { return answered[echo{to: target, large: true}] }
	path := clusterapi.BrokenPath{Subnet: p.subnet}

	switch {
	case slices.ContainsFunc(targets, answersLarge):
	case slices.ContainsFunc(targets, answersSmall):
		path.Partial = true
		path.Cause = "large packets are lost: lower the MTU of both hosts' interfaces to that of the network between them"
	case answersSmall(p.gateway()):
		path.Cause = "the node answers, but its jails do not: let its firewall forward packets from and to keel0"
	case !c.hasRoute(p.address):
		path.Cause = fmt.Sprintf("there is no route to %s: give all nodes an advertise-addr of the same IP version", p.address)
	case p.encrypted:
		path.Cause = fmt.Sprintf("nothing returns through WireGuard: open UDP port %d on both nodes, also at the provider",
			clusterapi.TunnelPort)
	default:
		path.Cause = "the network or a firewall drops packets with the addresses of jails: " +
			"allow those, or set network: wireguard on the control plane"
	}

	return path
}
