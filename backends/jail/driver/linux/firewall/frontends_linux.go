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

// addVirtualIPs restricts access to the virtual IPs. Only the host and the jails on the default bridge can reach them,
// and a connection to a virtual IP never reaches a program of the host that listens on all addresses.
func (b builder) addVirtualIPs() {
	vips := b.Chain("vips")
	vips(nft.Redirected(), nft.Accept())
	vips(nft.Established(), nft.Accept())
	vips(isProbe(), nft.Accept())
	vips(nft.Protocol("icmp"), nft.Accept())

	// A packet for a frontend arrives here untranslated if it is invalid, or if it arrived while the table was being
	// replaced. Drop it, so that the client retransmits it. A reset would end a healthy connection.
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

// addFrontends adds the NAT rules for virtual IPs. A new flow from a jail goes directly to a replica if possible, and
// otherwise to the proxy. Flows from the host always go to the proxy.
func (b builder) addFrontends() {
	relay := b.Chain("relay")
	direct := b.Chain("direct")

	for _, frontend := range b.Frontends {
		toFrontend := matchFrontend(frontend)
		vip := frontend.Address.Addr()

		// The proxy does not relay UDP, except that it serves DNS. Other UDP packets without a replica are dropped, so
		// that the next packet can choose a replica again.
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

	// The host must use the proxy. Its source address is the virtual IP itself, so the reply of a replica would not
	// find its way back.
	fromHost := b.NAT("from-host", nftables.ChainHookOutput)
	fromHost(toVIP, nft.Jump("relay"))
}

func matchFrontend(frontend driver.Frontend) nft.Part {
	address := frontend.Address

	return slices.Concat(nft.Destination.Is(address.Addr()), nft.ToPort(frontend.Protocol, address.Port()))
}

// addReplicas adds the rules that distribute new flows evenly among the replicas of a frontend.
func (b builder) addReplicas(rule nft.AddRule, frontend driver.Frontend) {
	replicas := frontend.Replicas
	protocol := nft.Protocol(frontend.Protocol)

	// A replica cannot be sent to itself, because it does not accept a packet from its own address. So a local replica
	// that connects to its own Service uses the proxy. The proxy does not relay UDP, so UDP goes to the next replica in
	// the list instead.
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
