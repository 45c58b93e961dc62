package freebsd

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	apijail "github.com/tlspu/keel/api/jail"
)

// A flow is a state of pf for incoming packets. It keeps its translation when the rules change, for
// as long as the client keeps sending.
type flow struct {
	protocol string
	client   netip.AddrPort
	asked    netip.AddrPort // where the client sends to
	target   netip.AddrPort // where pf sends it; the same without a translation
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

		client, _ := netip.ParseAddrPort(words[arrow+1])
		asked, _ := netip.ParseAddrPort(strings.Trim(words[arrow-1], "()"))
		target, _ := netip.ParseAddrPort(words[2])

		if client.IsValid() && asked.IsValid() && target.IsValid() {
			flows = append(flows, flow{protocol: words[1], client: client, asked: asked, target: target})
		}
	}

	return flows
}

// maxEndedFlows limits the commands of one change, because clients decide how many flows there are.
const maxEndedFlows = 256

// endFlows makes the next packet of each stale flow follow the current rules. It names each flow,
// because pfctl -k HOST -k HOST cannot select a port, and kills nothing in FreeBSD 15.1.
func (n network) endFlows(ctx context.Context, stale func(flow) bool) error {
	out, err := n.do(ctx, pfctlPath, "-s", "states") // a query would fail if the list is long
	if err != nil {
		return unlessNoPF(err)
	}

	flows := slices.DeleteFunc(parseFlows(out), func(f flow) bool { return !stale(f) })

	for _, f := range flows[:min(len(flows), maxEndedFlows)] {
		key := fmt.Sprintf("%s %s -> %s", f.protocol, f.client, f.asked)
		if _, err := n.do(ctx, pfctlPath, "-k", "key", "-k", key); err != nil {
			return err
		}
	}

	return nil
}

// endMisdirectedFlows ends the UDP flows to ports that are or were published, unless they lead where
// the rules now say. A TCP client opens a new connection by itself.
func (n network) endMisdirectedFlows(ctx context.Context, before, after map[string]redirect) error {
	if !publishesUDP(before) && !publishesUDP(after) {
		return nil
	}

	h, err := n.interfaces(ctx)
	if err != nil {
		return err
	}

	net, err := h.describe()
	if err != nil {
		return err
	}

	ofHost := map[netip.Addr]bool{}
	for _, prefixes := range net.Host {
		for _, prefix := range prefixes {
			ofHost[prefix.Addr()] = !prefix.Addr().IsLoopback()
		}
	}

	return n.endFlows(ctx, func(f flow) bool {
		if f.protocol != "udp" || !ofHost[f.asked.Addr()] {
			return false
		}

		if wanted := udpTarget(after, f.asked); wanted.IsValid() {
			return f.target != wanted
		}

		return f.target == udpTarget(before, f.asked)
	})
}

func publishesUDP(links map[string]redirect) bool {
	for _, link := range links {
		if slices.ContainsFunc(link.Ports, func(port apijail.Port) bool { return port.Network() == "udp" }) {
			return true
		}
	}

	return false
}

// udpTarget returns where a UDP port of the host is redirected to. It is invalid for one that is not.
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
