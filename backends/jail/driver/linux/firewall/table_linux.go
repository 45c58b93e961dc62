package firewall

import (
	"maps"
	"net/netip"
	"reflect"
	"slices"

	"github.com/google/nftables"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/driver/linux/nft"
)

const (
	// BridgePrefix begins the names of the bridges of jails.
	BridgePrefix = "keel"

	// TableName is the name of Keel's table, in the family ip.
	TableName = "keel-jails"

	anyBridge = BridgePrefix + "*"
)

// A builder makes the table for a Config.
type builder struct {
	Config
	*nft.Table
}

func newBuilder(c Config) builder {
	return builder{Config: c, Table: nft.NewTable(nftables.TableFamilyIPv4, TableName)}
}

// A tableCache keeps the two parts of the table that grow with the jails. Most changes concern only one.
type tableCache struct {
	policy builder
	ports  builder
}

func (cache *tableCache) get(r record) *nft.Table {
	c := r.Config

	cache.policy.rebuildFor(Config{Policy: c.Policy, Cluster: c.Cluster, Services: c.Services}, func(b builder) {
		policyBuilder{builder: b, rules: b.Policy.Rules()}.addPolicy()
	})

	cache.ports.rebuildFor(Config{Targets: c.Targets, Cluster: c.Cluster, Services: c.Services}, func(b builder) {
		b.addMasquerading()
		b.addPublishedPorts()
	})

	b := newBuilder(c)
	b.Include(cache.policy.Table)
	b.Include(cache.ports.Table)
	b.addForwarding(r.Uplinks)
	b.addProbes()
	b.addStamp()

	if b.Cluster.IsValid() {
		b.addVirtualIPs()
		b.addFrontends()
	}

	if len(b.Encrypted) > 0 {
		b.addTunnel()
	}

	return b.Table
}

// rebuildFor does nothing if the table was built for the same Config.
func (b *builder) rebuildFor(c Config, build func(builder)) {
	if b.Table == nil || !reflect.DeepEqual(b.Config, c) {
		*b = newBuilder(c)
		build(*b)
	}
}

func (c Config) gateways() []netip.Prefix {
	all := map[netip.Prefix]bool{}
	for _, jail := range c.Policy.Jails {
		all[apijail.Gateway(jail.Address)] = true
	}

	return slices.SortedFunc(maps.Keys(all), netip.Prefix.Compare)
}

// addForwarding lets other machines and other bridges reach jails only through published ports, and the uplinks
// reach nothing else. The policy has already filtered what comes from a jail.
func (b builder) addForwarding(uplinks []uplink) {
	inbound := b.Chain("inbound")
	inbound(nft.Established(), nft.Accept())

	// An invalid packet of a replica is not translated back. Its client would answer with a reset.
	if b.Cluster.IsValid() {
		inbound(nft.Source.In(b.Cluster), nft.Invalid(), nft.Drop())
		inbound(nft.Source.In(b.Cluster), nft.Destination.In(b.Cluster), nft.Destination.InSet(knownSet), nft.Accept())
	}

	inbound(nft.Redirected(), nft.Accept())
	inbound(isProbe(), nft.Accept())

	for _, bridge := range b.Bridges {
		inbound(nft.From(bridge), nft.To(bridge), nft.Destination.InSet(knownSet), nft.Accept())
	}

	inbound(nft.Drop())

	forward := b.Filter("forward", nftables.ChainHookForward, nftables.ChainPriorityFilter)
	forward(nft.HasMark(stamp), nft.Mark(0)) // see addStamp
	forward(nft.To(anyBridge), nft.Jump("inbound"))
	forward(nft.From(anyBridge), nft.Invalid(), nft.Drop()) // it would not be masqueraded
	forward(nft.From(driver.TunnelInterface), nft.Drop())

	for _, link := range uplinks {
		// With br_netfilter, the frames of the host's virtual machines come here too.
		if link.IsBridge {
			forward(nft.From(link.Name), nft.To(link.Name), nft.Accept())
		}

		forward(nft.From(link.Name), nft.Drop())
	}
}

// addStamp marks the packets that the filter of a bridge lets through. It comes last, so that it disturbs no other
// use of the mark.
func (b builder) addStamp() {
	rule := b.Filter("stamp", nftables.ChainHookPostrouting, nftables.ChainPriorityRef(10000))
	rule(nft.To(anyBridge), nft.ICMPRedirect(), nft.Drop()) // there is no shorter way to a neighbour
	rule(nft.To(anyBridge), nft.Mark(stamp))
	dropAnswers(rule)

	// With br_netfilter, a packet whose destination was translated to a neighbour also meets the filter before it is
	// forwarded, unless the host has a fresh ARP entry for that neighbour. It has passed the policy by then.
	early := b.Filter("stamp-bridged", nftables.ChainHookPrerouting, nftables.ChainPriorityRef(10000))
	for _, subnet := range b.gateways() {
		early(nft.From(anyBridge), nft.Redirected(), nft.Destination.In(subnet), nft.Mark(stamp))
	}

	b.Delay("stamp")
	b.Delay("stamp-bridged")
}

func (b builder) addMasquerading() {
	rule := b.NAT("postrouting", nftables.ChainHookPostrouting)

	// A jail that uses its own published port would not accept a packet from its own address.
	hairpins := b.Set("hairpins", addressPair())
	for _, target := range b.Targets {
		hairpins.Add(slices.Repeat(target.Address.Addr().AsSlice(), 2), nil)
	}

	rule(nft.PairInSet("hairpins", nft.Source, nft.Destination), nft.Masquerade())
	rule(nft.To(anyBridge), nft.Accept())

	if b.Cluster.IsValid() {
		rule(nft.Destination.In(b.Cluster), nft.Accept())
	}

	rule(nft.From(anyBridge), nft.Jump("outbound"))
	rule(nft.From(anyBridge), nft.Drop()) // while that chain is being replaced

	b.addOutbound()
}

// addOutbound keeps a jail from sending from the port of another server. The packets of that server's clients would
// count as replies, and go to the jail (CVE-2021-3773).
func (b builder) addOutbound() {
	// WireGuard and SIP send from the port on which they listen.
	own := b.Set("own-ports", addressAndPort())

	var published []apijail.Port

	for _, target := range b.Targets {
		published = append(published, target.Ports...)

		for _, port := range target.Ports {
			if port.Network() == "udp" && port.HostIP == "" && port.HostPort == port.ContainerPort {
				own.Add(nft.AddrPortBytes(netip.AddrPortFrom(target.Address.Addr(), uint16(port.HostPort))), nil)
			}
		}
	}

	rule := b.Chain("outbound")
	rule(nft.Protocol("udp"), nft.PairInSet("own-ports", nft.Source, nft.SourcePort), nft.Masquerade())

	for _, protocol := range []string{"tcp", "udp"} {
		rule(nft.Protocol(protocol), nft.MasqueradeTo(driver.SourcePorts(published, protocol)))
	}

	rule(nft.Masquerade())
}

func addressAndPort() nftables.SetDatatype {
	return nftables.MustConcatSetType(nftables.TypeIPAddr, nftables.TypeInetService)
}

func addressPair() nftables.SetDatatype {
	return nftables.MustConcatSetType(nftables.TypeIPAddr, nftables.TypeIPAddr)
}

// addPublishedPorts keeps the ports on the address of a bridge for the host and its jails. Linux accepts a packet
// for any of its addresses on any interface, so that address alone keeps no neighbour away.
func (b builder) addPublishedPorts() {
	private := b.Chain("bridge-ports")

	public := b.Chain("ports")
	public(nft.Destination.In(netip.MustParsePrefix("127.0.0.0/8")), nft.Return()) // loopback cannot be routed

	if b.Services.IsValid() {
		public(nft.Destination.In(b.Services), nft.Return())
		private(nft.Destination.In(b.Services), nft.Return())
	}

	for _, protocol := range []string{"tcp", "udp"} {
		b.addPortMaps(protocol)

		private(nft.Protocol(protocol), nft.RedirectBy(protocol+"-on-bridge", nft.Destination, nft.Port))
		public(nft.Protocol(protocol), nft.RedirectBy(protocol+"-on-address", nft.Destination, nft.Port))
		public(nft.Protocol(protocol), nft.RedirectBy(protocol+"-on-all", nft.Port))
	}

	prerouting := b.NAT("prerouting", nftables.ChainHookPrerouting)
	prerouting(nft.From(anyBridge), nft.Jump("bridge-ports"))
	prerouting(nft.ToHost(), nft.Jump("ports"))

	output := b.NAT("output", nftables.ChainHookOutput)
	output(nft.Jump("bridge-ports"))
	output(nft.ToHost(), nft.Jump("ports"))
}

func (b builder) addPortMaps(protocol string) {
	endpoint := addressAndPort()

	onAll := b.Map(protocol+"-on-all", nftables.TypeInetService, endpoint)
	onAddress := b.Map(protocol+"-on-address", endpoint, endpoint)
	onBridge := b.Map(protocol+"-on-bridge", endpoint, endpoint)

	for _, link := range slices.Sorted(maps.Keys(b.Targets)) {
		target := b.Targets[link]

		for _, port := range target.Ports {
			if port.Network() != protocol {
				continue
			}

			from := netip.AddrPortFrom(port.Address(), uint16(port.HostPort))
			to := nft.AddrPortBytes(netip.AddrPortFrom(target.Address.Addr(), uint16(port.ContainerPort)))

			switch address := from.Addr(); {
			case address.IsLoopback(), address.Is6(): // only relayed
			case !address.IsValid(), address.IsUnspecified():
				onAll.Add(nft.PortBytes(from.Port()), to)
			case slices.Contains(target.OnBridge, address):
				onBridge.Add(nft.AddrPortBytes(from), to)
			default:
				onAddress.Add(nft.AddrPortBytes(from), to)
			}
		}
	}
}
