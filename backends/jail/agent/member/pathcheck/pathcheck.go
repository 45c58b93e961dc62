// Package pathcheck tests whether the traffic of jails reaches other nodes and returns. Package member runs one
// [Checker] on each node, and includes the broken paths in the node's heartbeats.
//
// A node sends pings from its gateway address, which lies in the subnet of its jails, to a peer's gateway address and
// to replicas on that peer. These packets pass the same routes, tunnel and firewalls as the packets of jails. The
// kernel answers them, so the result does not depend on the peer's agent.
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
	// brokenAfter is the number of consecutive rounds in which a path must fail before it is reported as broken.
	brokenAfter = 3
	// maxReplicas is the maximum number of replicas that are pinged on one peer.
	maxReplicas = 3
)

// An echo is one ping.
type echo struct {
	to    netip.Addr
	large bool // the packet is as large as the MTU of the jails
}

// A Checker tests the network paths from one node to other nodes.
type Checker struct {
	subnet netip.Prefix
	// ping sends the echoes, and returns the set of echoes that were answered in time.
	ping func(ctx context.Context, source netip.Addr, echoes []echo) (map[echo]bool, error)
	// hasRoute reports whether the host can send to an address.
	hasRoute func(netip.Addr) bool

	failures map[netip.Prefix]int
	broken   atomic.Pointer[[]clusterapi.BrokenPath]
}

// New returns a Checker for the node that has the given subnet. It does no I/O.
func New(subnet netip.Prefix) *Checker {
	return &Checker{subnet: subnet, ping: ping, hasRoute: hasRoute}
}

// Broken returns the paths that were broken after the latest round of tests. It is safe for concurrent use.
func (c *Checker) Broken() []clusterapi.BrokenPath {
	if broken := c.broken.Load(); broken != nil {
		return *broken
	}

	return nil
}

// Run tests the paths every two seconds until ctx is done. The given function must return the cluster's latest network.
// Run needs root privileges, because it opens a raw socket.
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

// choosePeers returns the nodes that this node tests. It arranges all subnets in a sorted ring, and takes up to
// clusterapi.MaxPaths subnets that follow the node's own. Each node is therefore tested by as many nodes as it tests.
func choosePeers(own netip.Prefix, network clusterapi.Network) []peer {
	ring := slices.SortedFunc(maps.Keys(network.Routes), netip.Prefix.Compare)

	at := slices.Index(ring, own)
	if at < 0 {
		return nil // this node has no route, because it is revoked or lost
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

// evaluate works out from the answered pings whether the network path to the node p works. If it
// does not, the result's Cause says why, and how to fix it.
func (c *Checker) evaluate(p peer, answered map[echo]bool) clusterapi.BrokenPath {
	// Judge by the node's replicas if it has any, because the node itself may ignore pings.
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
		path.Cause = "large packets are lost: lower the MTU of both hosts' interfaces to the MTU of the network " +
			"between them"
	case answersSmall(p.gateway()):
		path.Cause = "the node answers, but its jails do not: configure the node's firewall to forward packets from " +
			"and to keel0"
	case !c.hasRoute(p.address):
		path.Cause = fmt.Sprintf("there is no route to %s: give all nodes an advertise-addr of the same IP version", p.address)
	case p.encrypted:
		path.Cause = fmt.Sprintf("nothing returns through WireGuard: open UDP port %d on both nodes, "+
			"and in the hosting provider's firewall",
			clusterapi.TunnelPort)
	default:
		path.Cause = "the network or a firewall drops packets with the addresses of jails: allow these packets, " +
			"or set network: wireguard on the control plane"
	}

	return path
}
