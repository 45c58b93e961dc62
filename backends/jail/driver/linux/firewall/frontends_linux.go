package firewall

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/google/nftables"

	"github.com/tlspu/keel/api/clusterapi"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/driver/linux/nft"
)

// addVirtualIPs keeps everything but the host and its default bridge away from the virtual IPs, and
// those from the programs of the host that listen on all addresses.
func (b builder) addVirtualIPs() {
	vips := b.Chain("vips")
	vips(nft.Redirected(), nft.Accept())
	vips(nft.Established(), nft.Accept())
	vips(isProbe(), nft.Accept())
	vips(nft.Protocol("icmp"), nft.Accept())

	// A packet misses its translation if it is invalid, or arrives just as the table is replaced.
	// A reset would end a good connection, whereas a dropped packet is sent again.
	for _, frontend := range b.Frontends {
		vips(matchFrontend(frontend), nft.Drop())
	}

	vips(nft.Reset())
	vips(nft.Drop())

	toVIP := nft.Destination.In(b.Services)

	input := b.Filter("input", nftables.ChainHookInput, nftables.ChainPriorityFilter)
	input(toVIP, nft.From(apijail.DefaultBridge), nft.Jump("vips"))
	input(toVIP, nft.From("lo"), nft.Jump("vips"))
	input(toVIP, nft.Drop())
}

// addFrontends sends new flows to a virtual IP to a replica, or else to the proxy.
func (b builder) addFrontends() {
	relay := b.Chain("relay")
	direct := b.Chain("direct")

	for _, frontend := range b.Frontends {
		toFrontend := matchFrontend(frontend)
		vip := frontend.Address.Addr()

		// The proxy relays no UDP. Such a packet is dropped, so that the next one can choose a replica.
		if frontend.Protocol == "tcp" || vip == clusterapi.DNSAddress(b.Services) {
			relay(toFrontend, nft.Redirect(netip.AddrPortFrom(vip, driver.RelayPort)))
		}

		if len(frontend.Replicas) > 0 {
			chain := fmt.Sprintf("frontend-%s-%s-%d", vip, frontend.Protocol, frontend.Address.Port())
			b.addReplicas(b.Chain(chain), frontend)
			direct(toFrontend, nft.Jump(chain))
		}
	}

	toVIP := nft.Destination.In(b.Services)

	fromJails := b.NAT("from-jails", nftables.ChainHookPrerouting)
	fromJails(toVIP, nft.From(apijail.DefaultBridge), nft.Jump("direct"))
	fromJails(toVIP, nft.From(apijail.DefaultBridge), nft.Jump("relay"))

	// The host's source address is the virtual IP itself, to which no replica could reply.
	fromHost := b.NAT("from-host", nftables.ChainHookOutput)
	fromHost(toVIP, nft.Jump("relay"))
}

func matchFrontend(frontend driver.Frontend) nft.Part {
	address := frontend.Address

	return slices.Concat(nft.Destination.Is(address.Addr()), nft.ToPort(frontend.Protocol, address.Port()))
}

// addReplicas lets each of n replicas take one of n flows.
func (b builder) addReplicas(rule nft.AddRule, frontend driver.Frontend) {
	replicas := frontend.Replicas
	protocol := nft.Protocol(frontend.Protocol)

	// A replica accepts no packet from its own address. It needs the proxy to reach itself, and for UDP it gets
	// its neighbour in the list.
	for i, replica := range replicas {
		neighbour := replicas[(i+1)%len(replicas)]

		switch {
		case !b.Subnet.Contains(replica.Addr()):
		case frontend.Protocol == "udp" && neighbour != replica:
			rule(nft.Source.Is(replica.Addr()), protocol, nft.Redirect(neighbour))
		default:
			rule(nft.Source.Is(replica.Addr()), nft.Return())
		}
	}

	for i, replica := range replicas {
		rule(nft.OneOf(len(replicas)-i), protocol, nft.Redirect(replica))
	}
}
