package linux

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"os"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/binaryutil"
	"github.com/google/nftables/expr"
	nfnetlink "github.com/mdlayher/netlink"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/driver"
)

// A firewall is the input for "table ip keel-jails", which is always replaced as a whole.
type firewall struct {
	Bridges []string              `json:"bridges"`
	Targets map[string]portTarget `json:"targets"` // by link
	// Cluster and Services are the address ranges of the cluster, if the host is in one.
	Cluster  netip.Prefix `json:"cluster"`
	Services netip.Prefix `json:"services"`
	// Subnet is this host's part of Cluster.
	Subnet    netip.Prefix      `json:"subnet,omitzero"`
	Frontends []driver.Frontend `json:"frontends,omitempty"`
	// FiltersBridges is true if packets between the jails of a bridge pass through this table.
	FiltersBridges bool `json:"filtersBridges,omitempty"`
	// Digest is that of the table as read back after the last change.
	Digest string `json:"digest"`
}

type portTarget struct {
	Address netip.Prefix   `json:"address"`
	Ports   []apijail.Port `json:"ports"`
}

const (
	firewallFile   = "/firewall.json"
	forwardingFile = "/proc/sys/net/ipv4/ip_forward"

	// rulesRevision is part of the digest. A new value makes an upgraded agent load its rules.
	rulesRevision = "1"
)

func table() *nftables.Table {
	return &nftables.Table{Family: nftables.TableFamilyIPv4, Name: "keel-jails"}
}

// connect opens a socket whose buffers hold a transaction with thousands of rules.
func connect() (*nftables.Conn, error) {
	const size = 32 << 20
	return nftables.New(nftables.AsLasting(), nftables.WithSockOptions(func(c *nfnetlink.Conn) error {
		return errors.Join(c.SetReadBuffer(size), c.SetWriteBuffer(size))
	}))
}

// tableDigest hashes the chains and rules that the kernel has.
func tableDigest() (string, error) {
	conn, err := connect()
	if err != nil {
		return "", err
	}
	defer conn.CloseLasting() //nolint:errcheck // read-only

	chains, err := conn.ListChainsOfTableFamily(table().Family)
	sum := sha256.New()
	sum.Write([]byte(rulesRevision))

	for _, chain := range chains {
		if chain.Table.Name != table().Name {
			continue
		}

		rules, err := conn.GetRules(chain.Table, chain)
		if err != nil {
			return "", err
		}

		if err := json.NewEncoder(sum).Encode([]any{chain, rules}); err != nil {
			return "", err
		}
	}

	return hex.EncodeToString(sum.Sum(nil)), err
}

// readFirewall returns the saved input, and whether the kernel still has its rules and forwards.
func (n network) readFirewall() (f firewall, intact bool, err error) {
	f.Targets = map[string]portTarget{}
	err = loadState(n.RunDir+firewallFile, &f)
	if errors.Is(err, driver.ErrNotFound) {
		return f, false, nil
	}
	if err != nil {
		return f, false, err
	}

	digest, err := tableDigest()
	forwarding, readErr := os.ReadFile(forwardingFile)
	return f, digest == f.Digest && string(forwarding) == "1\n", errors.Join(err, readErr)
}

func (n network) updateFirewall(ctx context.Context, change func(*firewall)) (err error) {
	defer wrap(&err, "update nftables table", table().Name)

	f, intact, err := n.readFirewall()
	if err != nil {
		return err
	}

	before := fmt.Sprint(f)
	old := maps.Clone(f.Targets)
	change(&f)

	if intact && fmt.Sprint(f) == before {
		return nil
	}

	if err := f.load(); err != nil {
		return err
	}

	forgetChangedFlows(old, f.Targets, !intact)
	forgetChangedFlows(f.Targets, old, !intact)

	if !intact {
		f.forgetUntranslatedFlows()
	}

	if err := os.WriteFile(forwardingFile, []byte("1"), 0); err != nil {
		return err
	}

	f.Digest, err = tableDigest()
	if err != nil {
		return err
	}

	if err := saveState(ctx, n.RunDir+firewallFile, f); err != nil {
		return err
	}

	_ = n.local.update(ctx) // a jail must stop even without the relay; Publish and Maintain report it

	return nil
}

// forgetChangedFlows forgets the flows of the targets that are not the same in others, or of all.
func forgetChangedFlows(targets, others map[string]portTarget, all bool) {
	for link, target := range targets {
		if all || fmt.Sprint(target) != fmt.Sprint(others[link]) {
			forgetUDPFlows(target.Ports)
		}
	}
}

// forgetUDPFlows makes a client that keeps sending use the new rules. It is best effort, because
// the kernel may lack the conntrack netlink interface.
func forgetUDPFlows(ports []apijail.Port) {
	for _, p := range ports {
		if p.Network() != "udp" {
			continue
		}

		var filter netlink.ConntrackFilter
		protocolErr := filter.AddProtocol(unix.IPPROTO_UDP)
		portErr := filter.AddPort(netlink.ConntrackOrigDstPort, uint16(p.HostPort))

		if protocolErr == nil && portErr == nil {
			_, _ = netlink.ConntrackDeleteFilters(netlink.ConntrackTable, unix.AF_INET, &filter)
		}
	}
}

// forgetUntranslatedFlows repairs the UDP flows that jails began while the table was missing. The kernel
// translates only new flows, so these would reach no virtual IP and no other machine while they keep sending.
// It is best effort, like forgetUDPFlows.
func (f firewall) forgetUntranslatedFlows() {
	addresses, _ := addressesByInterface()

	var sources untranslatedFrom
	for _, bridge := range f.Bridges {
		sources = append(sources, addresses.Bridges[bridge]...)
	}

	_, _ = netlink.ConntrackDeleteFilters(netlink.ConntrackTable, unix.AF_INET, sources)
}

// untranslatedFrom matches the UDP flows from some subnets that are neither masqueraded nor redirected.
type untranslatedFrom []netip.Prefix

func (subnets untranslatedFrom) MatchConntrackFlow(tracked *netlink.ConntrackFlow) bool {
	request := tracked.Forward
	reply := tracked.Reverse

	isMasqueraded := !reply.DstIP.Equal(request.SrcIP)
	isRedirected := !reply.SrcIP.Equal(request.DstIP) || reply.SrcPort != request.DstPort

	if request.Protocol != unix.IPPROTO_UDP || isMasqueraded || isRedirected {
		return false
	}

	source, _ := netip.AddrFromSlice(request.SrcIP)

	return slices.ContainsFunc(subnets, func(subnet netip.Prefix) bool { return subnet.Contains(source.Unmap()) })
}

// load replaces the table in one transaction. Jails reach the outside and their own bridge.
// Everything else reaches them only through published ports.
func (f firewall) load() error {
	onBridge, err := f.onBridge()
	if err != nil {
		return err
	}

	conn, err := connect()
	if err != nil {
		return err
	}
	defer conn.CloseLasting() //nolint:errcheck // Flush reports errors

	rules := ruleset{conn: conn, table: table()}
	conn.DelTable(conn.AddTable(rules.table))
	conn.AddTable(rules.table)

	f.addForwardChain(rules)

	if f.Cluster.IsValid() {
		f.addInputChain(rules)
	}

	f.addMasquerading(rules)
	f.addPublishedPorts(rules, onBridge)

	if f.Cluster.IsValid() {
		f.addFrontends(rules)
	}

	return conn.Flush()
}

// A ruleset is a table that is being built.
type ruleset struct {
	conn  *nftables.Conn
	table *nftables.Table
}

// addRule appends a rule, which consists of matches and an action, to its chain.
type addRule func(parts ...[]expr.Any)

func (r ruleset) chain(
	name string,
	kind nftables.ChainType,
	hook *nftables.ChainHook,
	priority *nftables.ChainPriority,
) addRule {
	chain := r.conn.AddChain(&nftables.Chain{
		Table:    r.table,
		Name:     name,
		Type:     kind,
		Hooknum:  hook,
		Priority: priority,
	})

	return func(parts ...[]expr.Any) {
		r.conn.AddRule(&nftables.Rule{Table: r.table, Chain: chain, Exprs: slices.Concat(parts...)})
	}
}

func (f firewall) addForwardChain(r ruleset) {
	forward := r.chain("forward", nftables.ChainTypeFilter, nftables.ChainHookForward, nftables.ChainPriorityFilter)
	forward(matchEstablished(), accept())

	// An invalid packet of a replica is not translated back. Its client would answer with a reset.
	if f.Cluster.IsValid() {
		forward(matchSource(f.Cluster), matchInvalid(), drop())
	}

	forward(matchPublished(), accept())

	for _, bridge := range f.Bridges {
		name := make([]byte, unix.IFNAMSIZ)
		copy(name, bridge)
		forward(matchMeta(expr.MetaKeyIIFNAME, name), matchMeta(expr.MetaKeyOIFNAME, name), accept())
	}

	if f.Cluster.IsValid() {
		// The source must be routed through the interface that the packet came from.
		route := &expr.Fib{
			Register:    1,
			FlagSADDR:   true,
			FlagIIF:     true,
			ResultOIF:   true,
			FlagPRESENT: true,
		}

		reversePath := matchFrom(route, []byte{1})

		forward(matchSource(f.Cluster), matchSubnet(destinationOffset, f.Cluster), reversePath, accept())
	}

	forward(matchToJail(), drop())
}

// addInputChain keeps everything but the host and its default bridge away from the virtual IPs, and
// those from the programs of the host that listen on all addresses.
func (f firewall) addInputChain(r ruleset) {
	vips := r.chain("vips", "", nil, nil)

	vips(matchPublished(), accept())
	vips(matchEstablished(), accept())
	vips(matchMeta(expr.MetaKeyL4PROTO, []byte{unix.IPPROTO_ICMP}), accept())

	// A packet misses its translation if it is invalid, or arrives just as the table is replaced.
	// A reset would end a good connection, whereas a dropped packet is sent again.
	for _, frontend := range f.Frontends {
		vips(matchFrontend(frontend), drop())
	}

	vips(matchProtocol("tcp"), []expr.Any{&expr.Reject{Type: unix.NFT_REJECT_TCP_RST}})
	vips(drop())

	toVIP := matchSubnet(destinationOffset, f.Services)

	input := r.chain("input", nftables.ChainTypeFilter, nftables.ChainHookInput, nftables.ChainPriorityFilter)
	input(toVIP, matchFromDefaultBridge(), verdict(expr.VerdictJump, "vips"))
	input(toVIP, matchFromLoopback(), verdict(expr.VerdictJump, "vips"))
	input(toVIP, drop())
}

func (f firewall) addMasquerading(r ruleset) {
	postrouting := r.chain(
		"postrouting",
		nftables.ChainTypeNAT,
		nftables.ChainHookPostrouting,
		nftables.ChainPriorityNATSource,
	)

	masquerade := []expr.Any{&expr.Masq{}}

	// A neighbour that uses a published port is masqueraded too, so that the reply passes the host.
	for _, link := range slices.Sorted(maps.Keys(f.Targets)) {
		target := f.Targets[link].Address
		postrouting(matchPublished(), matchSource(target), matchDestination(target.Addr().AsSlice()), masquerade)
	}

	// Otherwise a replica on the same bridge would reply from its own address.
	if f.Subnet.IsValid() && !f.FiltersBridges {
		postrouting(matchPublished(), matchSource(f.Subnet), matchSubnet(destinationOffset, f.Subnet), masquerade)
	}

	postrouting(matchToJail(), accept())

	if f.Cluster.IsValid() {
		postrouting(matchSubnet(destinationOffset, f.Cluster), accept())
	}

	postrouting(matchFromJail(), masquerade)
}

func (f firewall) addPublishedPorts(r ruleset, onBridge func(apijail.Port) bool) {
	forJails := r.chain("bridge-ports", "", nil, nil)

	ports := r.chain("ports", "", nil, nil)
	ports(matchDestination([]byte{127}), verdict(expr.VerdictReturn, "")) // loopback cannot be routed

	if f.Services.IsValid() {
		ports(matchSubnet(destinationOffset, f.Services), verdict(expr.VerdictReturn, ""))
	}

	for _, link := range slices.Sorted(maps.Keys(f.Targets)) {
		for _, p := range f.Targets[link].Ports {
			rule := forwardPort(p, f.Targets[link].Address.Addr())

			switch {
			case p.OnLoopback(), p.Address().Is6(): // only relayed
			case onBridge(p):
				forJails(rule)
			default:
				ports(rule)
			}
		}
	}

	addressType := &expr.Fib{Register: 1, FlagDADDR: true, ResultADDRTYPE: true}
	toHost := matchFrom(addressType, binaryutil.NativeEndian.PutUint32(unix.RTN_LOCAL))

	prerouting := r.chain(
		"prerouting",
		nftables.ChainTypeNAT,
		nftables.ChainHookPrerouting,
		nftables.ChainPriorityNATDest,
	)

	prerouting(matchFromJail(), verdict(expr.VerdictJump, "bridge-ports"))
	prerouting(toHost, verdict(expr.VerdictJump, "ports"))

	output := r.chain("output", nftables.ChainTypeNAT, nftables.ChainHookOutput, nftables.ChainPriorityNATDest)
	output(verdict(expr.VerdictJump, "bridge-ports"))
	output(toHost, verdict(expr.VerdictJump, "ports"))
}

func accept() []expr.Any { return verdict(expr.VerdictAccept, "") }

func drop() []expr.Any { return verdict(expr.VerdictDrop, "") }

func matchFromJail() []expr.Any {
	return matchMeta(expr.MetaKeyIIFNAME, []byte(bridgePrefix))
}

func matchToJail() []expr.Any {
	return matchMeta(expr.MetaKeyOIFNAME, []byte(bridgePrefix))
}

// matchPublished matches the connections to a published port.
func matchPublished() []expr.Any {
	const dstNAT = 1 << 5 // IPS_DST_NAT

	return matchConntrack(expr.CtKeySTATUS, dstNAT)
}

func matchInvalid() []expr.Any {
	return matchConntrack(expr.CtKeySTATE, expr.CtStateBitINVALID)
}

func matchEstablished() []expr.Any {
	return matchConntrack(expr.CtKeySTATE, expr.CtStateBitESTABLISHED|expr.CtStateBitRELATED)
}

func matchFromLoopback() []expr.Any {
	return matchMeta(expr.MetaKeyIIFNAME, []byte("lo\x00"))
}

func matchFromDefaultBridge() []expr.Any {
	return matchMeta(expr.MetaKeyIIFNAME, []byte(apijail.DefaultBridge+"\x00"))
}

// matchProtocol takes "tcp" or "udp".
func matchProtocol(name string) []expr.Any {
	number := map[string]byte{"tcp": unix.IPPROTO_TCP, "udp": unix.IPPROTO_UDP}[name]

	return matchMeta(expr.MetaKeyL4PROTO, []byte{number})
}

func matchPort(protocol string, port uint16) []expr.Any {
	destinationPort := &expr.Payload{DestRegister: 1, Base: expr.PayloadBaseTransportHeader, Offset: 2, Len: 2}

	return slices.Concat(matchProtocol(protocol), matchFrom(destinationPort, binaryutil.BigEndian.PutUint16(port)))
}

func forwardPort(p apijail.Port, to netip.Addr) []expr.Any {
	rule := matchPort(p.Network(), uint16(p.HostPort))
	if ip := p.Address(); ip.IsValid() && !ip.IsUnspecified() {
		rule = append(rule, matchDestination(ip.AsSlice())...)
	}

	return append(rule, redirect(to, uint16(p.ContainerPort))...)
}

func redirect(to netip.Addr, port uint16) []expr.Any {
	return []expr.Any{
		&expr.Immediate{Register: 1, Data: to.AsSlice()},
		&expr.Immediate{Register: 2, Data: binaryutil.BigEndian.PutUint16(port)},
		&expr.NAT{Type: expr.NATTypeDestNAT, Family: unix.NFPROTO_IPV4, RegAddrMin: 1, RegProtoMin: 2},
	}
}

// matchFrom compares the start of what load puts into register 1.
func matchFrom(load expr.Any, prefix []byte) []expr.Any {
	return []expr.Any{load, &expr.Cmp{Op: expr.CmpOpEq, Register: 1, Data: prefix}}
}

func matchMeta(key expr.MetaKey, prefix []byte) []expr.Any {
	return matchFrom(&expr.Meta{Key: key, Register: 1}, prefix)
}

func matchDestination(prefix []byte) []expr.Any {
	return matchFrom(&expr.Payload{
		DestRegister: 1,
		Base:         expr.PayloadBaseNetworkHeader,
		Offset:       destinationOffset,
		Len:          uint32(len(prefix)),
	}, prefix)
}

// Offsets of the addresses in an IPv4 header.
const (
	sourceOffset      = 12
	destinationOffset = 16
)

func matchSource(subnet netip.Prefix) []expr.Any {
	return matchSubnet(sourceOffset, subnet)
}

func matchSubnet(offset uint32, subnet netip.Prefix) []expr.Any {
	return append([]expr.Any{&expr.Payload{
		DestRegister: 1,
		Base:         expr.PayloadBaseNetworkHeader,
		Offset:       offset,
		Len:          4,
	}},
		matchFrom(&expr.Bitwise{
			SourceRegister: 1,
			DestRegister:   1,
			Len:            4,
			Mask:           net.CIDRMask(subnet.Bits(), 32),
			Xor:            make([]byte, 4),
		}, subnet.Masked().Addr().AsSlice())...)
}

func matchConntrack(key expr.CtKey, bits uint32) []expr.Any {
	zero := make([]byte, 4)
	return []expr.Any{
		&expr.Ct{Register: 1, Key: key},
		&expr.Bitwise{
			SourceRegister: 1,
			DestRegister:   1,
			Len:            4,
			Mask:           binaryutil.NativeEndian.PutUint32(bits),
			Xor:            zero,
		},
		&expr.Cmp{Op: expr.CmpOpNeq, Register: 1, Data: zero},
	}
}

func verdict(kind expr.VerdictKind, chain string) []expr.Any {
	return []expr.Any{&expr.Verdict{Kind: kind, Chain: chain}}
}
