package firewall

import (
	"crypto/sha256"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/google/nftables"

	"github.com/tlspu/keel/api/clusterapi"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/driver/isolation"
	"github.com/tlspu/keel/backends/jail/driver/linux/nft"
)

const (
	knownSet = "known"

	// These sets record the source and destination of refused connections, to known and to other addresses. They are
	// separate so that a scan of many addresses only fills the second set.
	refusedKnownSet = "refused-known"
	refusedOtherSet = "refused-other"
	maxRefusals     = 1024
	refusalTimeout  = 10 * time.Minute

	dnsPort = 53
	ntpPort = 123

	// These rate limits keep a single jail from filling the socket buffer of the cluster's DNS server.
	queriesPerSecond = 2000
	queryBurst       = 128
)

// A policyBuilder adds the rules of the isolation policy.
type policyBuilder struct {
	builder

	rules isolation.Rules
}

// addPolicy adds the chains that enforce the isolation policy. They run before the destination is translated, so one
// rule covers a virtual IP whether the proxy or the kernel forwards the connection. They check every packet from a
// client, not only the first. Revoking a permission therefore also cuts existing connections.
func (b policyBuilder) addPolicy() {
	b.addAddresses(knownSet, b.rules.Known)
	b.addRefusal("refuse-known", refusedKnownSet)
	b.addRefusal("refuse-other", refusedOtherSet)
	b.addDepartures()

	rule := b.Filter("isolation", nftables.ChainHookPrerouting, nftables.ChainPriorityMangle)
	rule(nft.From(anyBridge), nft.Jump("departure"))
	rule(nft.From("lo"), nft.Accept())

	for _, subnet := range b.gateways() {
		rule(nft.Source.In(subnet), nft.NoReversePath(), nft.Drop())
	}

	if b.Cluster.IsValid() {
		b.addArrivals()
		rule(nft.Source.In(b.Cluster), nft.Jump("arrival"))
	}
}

func (b policyBuilder) addAddresses(name string, addresses []netip.Addr) {
	set := b.Set(name, nftables.TypeIPAddr)
	for _, address := range addresses {
		set.Add(address.AsSlice(), nil)
	}
}

func (b policyBuilder) addRefusal(chain, set string) {
	b.DynamicSet(set, addressPair(), maxRefusals, refusalTimeout)

	rule := b.Chain(chain)
	rule(nft.New(), nft.Record(set, nft.Source, nft.Destination))
	rule(nft.Invalid(), nft.Drop())
	rule(nft.Reset())
	rule(nft.Drop())
}

// addDepartures adds the rules for packets that the jails of this host send.
func (b policyBuilder) addDepartures() {
	clients := b.Map("clients", nftables.TypeIPAddr, nftables.TypeVerdict)
	chains := map[string]string{} // by description

	for address, jail := range b.rules.Jails {
		description := fmt.Sprintf("client %s %t %t", jail.ClientIn, jail.Internal, jail.Metadata)
		if chains[description] == "" {
			chains[description] = identifier(description)
			b.addClientChain(chains[description], jail)
		}

		clients.Add(address.AsSlice(), []byte(chains[description]))
	}

	rule := b.Chain("departure")
	rule(nft.Reply(), nft.Accept())
	rule(isProbe(), nft.Accept())

	if b.Cluster.IsValid() {
		toDNS := nft.Destination.Is(clusterapi.DNSAddress(b.Services))

		b.DynamicSet("dns-clients", nftables.TypeIPAddr, 1<<16, time.Minute)
		rule(toDNS, nft.Source.Exceeds("dns-clients", queriesPerSecond, queryBurst), nft.Drop())
		rule(toDNS, nft.Accept())
	}

	rule(nft.Source.JumpBy("clients"))
	rule(nft.Destination.InSet(knownSet), nft.Jump("refuse-known"))

	// An unknown address in the cluster may belong to a new jail that this node has not heard of yet. Drop the packet
	// without a reset, so that the client retransmits it.
	if b.Cluster.IsValid() {
		toCluster := nft.Destination.In(b.Cluster)

		rule(toCluster, nft.Destination.IsFirstOf(clusterapi.SubnetBits), nft.Accept()) // a node itself
		rule(toCluster, nft.New(), nft.Record(refusedOtherSet, nft.Source, nft.Destination))
		rule(toCluster, nft.Drop())
		rule(nft.Destination.In(b.Services), nft.Drop())
	}

	for _, subnet := range apijail.MetadataRanges() {
		rule(nft.Destination.In(subnet), nft.Jump("metadata"))
	}

	rule(nft.Accept())

	metadata := b.Chain("metadata")
	metadata(nft.ToPort("udp", dnsPort), nft.Accept())
	metadata(nft.ToPort("tcp", dnsPort), nft.Accept())
	metadata(nft.ToPort("udp", ntpPort), nft.Accept())
	metadata(nft.Jump("refuse-other"))
}

// addClientChain adds the chain for outgoing packets that is shared by all jails with the same permissions.
func (b policyBuilder) addClientChain(name string, jail isolation.Permissions) {
	rule := b.Chain(name)
	b.acceptZones(rule, nft.Destination, "servers", jail.ClientIn, b.rules.Servers)

	if jail.Internal {
		rule(nft.Destination.NotInSet(knownSet), nft.Jump("refuse-other"))
	}

	if b.Cluster.IsValid() && slices.Contains(jail.ClientIn, isolation.Unaffiliated) {
		rule(nft.Destination.In(b.Cluster), nft.Destination.NotInSet(knownSet), nft.Accept())
	}

	if jail.Metadata {
		for _, subnet := range apijail.MetadataRanges() {
			rule(nft.Destination.In(subnet), nft.Destination.NotInSet(knownSet), nft.Accept())
		}
	}
}

// addArrivals adds the rules for packets from other nodes. The sending node has already allowed such a packet, so a
// refusal means that one of the two nodes has an outdated policy. The packet is therefore dropped without a reset, and
// the client retransmits it.
func (b policyBuilder) addArrivals() {
	servers := b.Map("servers", nftables.TypeIPAddr, nftables.TypeVerdict)
	for address, jail := range b.rules.Jails {
		servers.Add(address.AsSlice(), []byte(b.serverChain(jail)))
	}

	rule := b.Chain("arrival")
	rule(nft.NoReversePath(), nft.Drop())
	rule(nft.Reply(), nft.Accept())
	rule(nft.Source.IsFirstOf(clusterapi.SubnetBits), nft.Accept()) // a node itself, such as its relay
	rule(nft.Destination.JumpBy("servers"))
}

func (b policyBuilder) serverChain(jail isolation.Permissions) string {
	name := identifier(fmt.Sprintf("server %s", jail.ServerIn))
	if b.Has(name) {
		return name
	}

	rule := b.Chain(name)
	b.acceptZones(rule, nft.Source, "clients", jail.ServerIn, b.rules.RemoteClients)

	if slices.Contains(jail.ServerIn, isolation.Unaffiliated) {
		rule(nft.Source.NotInSet(knownSet), nft.Accept())
	}

	rule(nft.Drop())

	return name
}

// acceptZones adds one rule for each zone, a group of jails such as one network of a Compose
// application. The rule accepts a packet if its peer field (source or destination) is one of the
// zone's addresses in members. role, either "clients" or "servers", becomes part of the address
// set's name.
func (b policyBuilder) acceptZones(
	rule nft.AddRule, peer nft.Field, role string, zones []isolation.Zone, members map[isolation.Zone][]netip.Addr,
) {
	for _, zone := range zones {
		if len(members[zone]) == 0 {
			continue
		}

		set := identifier(role + " " + string(zone))
		if !b.Has(set) {
			b.addAddresses(set, members[zone])
		}

		rule(peer.InSet(set), nft.Accept())
	}
}

// identifier turns any text into a valid nftables name. The name is a readable form of the text, followed by a hash
// that makes it unique.
func identifier(text string) string {
	isOther := func(r rune) bool { return (r < 'a' || r > 'z') && (r < '0' || r > '9') }
	sum := sha256.Sum256([]byte(text))

	return fmt.Sprintf("%.32s-%x", strings.Join(strings.FieldsFunc(text, isOther), "-"), sum[:12])
}

func (f *Firewall) refusals() isolation.Refusals {
	refusals := isolation.Refusals{}

	for _, set := range []string{refusedKnownSet, refusedOtherSet} {
		// Refusals are only hints. An error here must not make the state of the jails unknown.
		pairs, _ := f.table.Elements(f.conn.Conn, set)
		slices.SortFunc(pairs, func(a, b nftables.SetElement) int { return slices.Compare(a.Key, b.Key) })

		for _, pair := range pairs {
			source, _ := netip.AddrFromSlice(pair.Key[:len(pair.Key)/2])
			destination, _ := netip.AddrFromSlice(pair.Key[len(pair.Key)/2:])

			refusal := isolation.Refusal{Address: destination, InCluster: f.saved.Config.Cluster.Contains(destination)}
			refusals[source] = append(refusals[source], refusal)
		}
	}

	return refusals
}
