package freebsd

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/driver/isolation"
	"github.com/tlspu/keel/core/command"
)

// A flow is an entry for incoming packets in pf's state table. A flow keeps its address translation after the rules
// change, for as long as the client keeps sending.
type flow struct {
	protocol string
	client   netip.AddrPort
	asked    netip.AddrPort // the destination that the client used
	target   netip.AddrPort // where pf delivers the packets; equal to asked if pf does not translate them
}

// parseFlows returns the incoming IPv4 flows in the output of pfctl -s states:
//
//	all udp 10.0.0.2:53 (192.0.2.1:5353) <- 192.0.2.9:4000       MULTIPLE:MULTIPLE
//	all udp 192.0.2.1:123 <- 192.0.2.9:123       NO_TRAFFIC:SINGLE
func parseFlows(out string) (flows []flow) {
	for line := range strings.Lines(out) {
		words := strings.Fields(line)

		arrow := slices.Index(words, "<-")
		if arrow < 3 || arrow+2 >= len(words) {
			continue
		}

		if slices.Contains([]string{"FIN_WAIT_2:FIN_WAIT_2", "TIME_WAIT:TIME_WAIT"}, words[arrow+2]) {
			continue // both sides have closed it
		}

		client, _ := netip.ParseAddrPort(words[arrow+1])
		asked, _ := netip.ParseAddrPort(strings.Trim(words[arrow-1], "()"))
		target, _ := netip.ParseAddrPort(words[2])

		if client.IsValid() && asked.IsValid() && target.IsValid() {
			flows = append(flows, flow{protocol: words[1], client: client, asked: asked, target: target})
		}
	}

	return flows
}

// maxStateListing limits the output of pfctl -s states, in bytes. It is enough for over two million states, and pf
// allows 100,000 by default.
const maxStateListing = 256 << 20

// maxEndedFlows limits how many flows one change of the rules ends. Each flow takes one command, and clients control
// how many flows exist.
const maxEndedFlows = 256

// endStaleFlows kills the pf state of each flow that the new rules treat differently, so that the flow's next packet is
// matched against the new rules. It kills at most maxEndedFlows, beginning with the flows that the policy forbids. done
// is false if forbidden flows remain.
//
// It kills each flow with its own command, because pfctl -k HOST -k HOST cannot select a port, and kills nothing in
// FreeBSD 15.1.
func (f firewall) endStaleFlows(ctx context.Context, before, after anchorState) (done bool, err error) {
	argv := []string{pfctlPath, "-s", "states"}

	out, err := f.Run.Run(ctx, command.Cmd{Argv: argv, Query: true, Timeout: timeout, MaxOutput: maxStateListing})
	if err != nil {
		return false, unlessNoPF(err)
	}

	isMisdirected, err := f.misdirected(ctx, before.Links, after.Links)
	if err != nil {
		return false, err
	}

	rules := after.Filter.Compile()
	vacated := isolation.Vacated(before.Filter.Policy, after.Filter.Policy)
	ended := driver.EndedFlows(before.Filter.Cluster.Frontends, after.Filter.Cluster.Frontends)

	var forbidden, outdated []flow

	for _, it := range parseFlows(string(out)) {
		toReplica := driver.Flow{VIP: it.asked.Addr(), Replica: it.target.Addr(), UDP: it.protocol == "udp"}
		isInherited := slices.Contains(vacated, it.client.Addr()) || slices.Contains(vacated, it.target.Addr())

		switch {
		case rules.Forbids(it.protocol, it.client.Addr(), it.asked):
			forbidden = append(forbidden, it)
		case isInherited, isMisdirected(it), slices.Contains(ended, toReplica):
			outdated = append(outdated, it)
		}
	}

	stale := slices.Concat(forbidden, outdated)

	for _, it := range stale[:min(len(stale), maxEndedFlows)] {
		// -M also kills the matching state on the interface through which the flow leaves the host.
		key := fmt.Sprintf("%s %s -> %s", it.protocol, it.client, it.asked)
		if _, err := f.do(ctx, pfctlPath, "-k", "key", "-k", key, "-M"); err != nil {
			return false, err
		}
	}

	return len(forbidden) <= maxEndedFlows, nil
}

// misdirected returns a predicate for the tracked UDP flows that must be dropped when the published
// ports change from before to after. Such a flow would otherwise keep going to the port's old
// destination. TCP needs no such check, because a TCP client opens a new connection by itself.
func (f firewall) misdirected(ctx context.Context, before, after map[string]redirect) (func(flow) bool, error) {
	if !publishesUDP(before) && !publishesUDP(after) {
		return func(flow) bool { return false }, nil
	}

	h, err := network(f).interfaces(ctx)
	if err != nil {
		return nil, err
	}

	net, err := h.describe()
	if err != nil {
		return nil, err
	}

	ofHost := map[netip.Addr]bool{}
	for _, prefixes := range net.Host {
		for _, prefix := range prefixes {
			ofHost[prefix.Addr()] = !prefix.Addr().IsLoopback()
		}
	}

	return func(it flow) bool {
		if it.protocol != "udp" || !ofHost[it.asked.Addr()] {
			return false
		}

		if wanted := udpTarget(after, it.asked); wanted.IsValid() {
			return it.target != wanted
		}

		return it.target == udpTarget(before, it.asked)
	}, nil
}

func publishesUDP(links map[string]redirect) bool {
	for _, link := range links {
		if slices.ContainsFunc(link.Ports, func(port apijail.Port) bool { return port.Network() == "udp" }) {
			return true
		}
	}

	return false
}

// udpTarget returns the address and port to which a UDP port of the host is redirected, or the zero AddrPort if the
// port is not published.
func udpTarget(links map[string]redirect, asked netip.AddrPort) netip.AddrPort {
	for _, link := range links {
		for _, port := range link.Ports {
			onAddress := port.HostIP == "" || port.HostIP == asked.Addr().String()
			if onAddress && port.Network() == "udp" && uint16(port.HostPort) == asked.Port() {
				return netip.AddrPortFrom(link.Address, uint16(port.ContainerPort))
			}
		}
	}

	return netip.AddrPort{}
}
