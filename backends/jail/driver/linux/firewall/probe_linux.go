package firewall

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/google/nftables"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/backends/jail/driver/linux/nft"
	"github.com/tlspu/keel/core/wait"
)

// A Path is a kind of connection that applications need, and that another firewall of the host can block.
type Path int

// The paths that are probed.
const (
	BetweenJails Path = iota
	Outbound          // from a jail along the default route
	Inbound           // from the default route to a published TCP port
	ToRelay           // from a jail to the DNS and the virtual IPs of a cluster
)

// Blocked is true for each path on which the host has dropped all probes, and false if one has passed. It lacks the
// paths that were not probed, such as Outbound on a host without a default route.
type Blocked map[Path]bool

const (
	// These sets have the source ports of the probes that have entered the host, and that have passed all firewalls.
	enteredSet = "probes-entered"
	passedSet  = "probes-passed"

	// visitorSet has some of the recent visitors.
	visitorSet = "visitors"

	// probeInterval is for changes that nftables does not count, such as those of iptables-legacy.
	probeInterval = 10 * time.Second
)

// stranger stands for a machine on the internet. It is the dummy address of RFC 7600, which no machine has.
func stranger() netip.Addr { return netip.AddrFrom4([4]byte{192, 0, 0, 8}) }

// tcpSequence is the offset of the sequence number in a TCP header. The acknowledgment number follows it.
const tcpSequence = 4

func isProbe() nft.Part { return nft.HasBytes("tcp", tcpSequence, []byte(probeSequence)) }

// dropAnswers keeps the rejections of other firewalls from leaving the host.
func dropAnswers(rule nft.AddRule) {
	const quotedTCP = 8 + 20 // in an ICMP error

	// A reset has the sequence number 0, and acknowledges the SYN.
	reset := binary.BigEndian.AppendUint32(make([]byte, 4), binary.BigEndian.Uint32([]byte(probeSequence))+1)

	rule(nft.Destination.Is(stranger()), nft.Drop())
	rule(nft.HasBytes("icmp", quotedTCP+tcpSequence, []byte(probeSequence)), nft.Drop())
	rule(nft.HasBytes("tcp", tcpSequence, reset), nft.Drop())
}

// addProbes records each probe before and after all other firewalls, and then drops it. So no jail and no other
// machine ever receives one.
func (b builder) addProbes() {
	const (
		first = -399 // just after fragments are reassembled
		last  = 10000
	)

	b.DynamicSet(enteredSet, nftables.TypeInetService, 1<<16, 2*time.Second)
	b.DynamicSet(passedSet, nftables.TypeInetService, 1<<16, 2*time.Second)
	b.DynamicSet(visitorSet, addressAndPort(), 256, 30*time.Second)

	// Only a process of the host can give a packet a mark. Forged probes would bypass the isolation policy.
	entry := b.Filter("probe-entry", nftables.ChainHookPrerouting, nftables.ChainPriorityRef(first))
	entry(isProbe(), nft.HasMark(stamp), nft.Record(enteredSet, nft.SourcePort), nft.Mark(0), nft.Accept())
	entry(isProbe(), nft.Drop())

	exit := b.Chain("probe-exit")
	exit(nft.Record(passedSet, nft.SourcePort))
	exit(nft.Drop())

	input := b.Filter("probe-input", nftables.ChainHookInput, nftables.ChainPriorityRef(last))
	input(isProbe(), nft.Jump("probe-exit"))

	forward := b.Filter("probe-forward", nftables.ChainHookForward, nftables.ChainPriorityRef(last))
	forward(isProbe(), nft.Jump("probe-exit"))
	forward(nft.From(anyBridge), nft.Accept())
	forward(nft.New(), nft.To(anyBridge), nft.Redirected(), nft.Protocol("tcp"), nft.Record(visitorSet, nft.Source, nft.Port))
}

// A probeCache has the last result, so that an unchanged host is not probed at every listing.
type probeCache struct {
	blocked    Blocked
	generation uint32
	probed     time.Time
}

// blockedPaths needs the table to be loaded.
func (f *Firewall) blockedPaths(ctx context.Context, now time.Time) (Blocked, error) {
	last := f.probes

	isCurrent := last.generation == f.verified && now.Sub(last.probed) < probeInterval
	if isCurrent && len(last.blocked) > 0 {
		return last.blocked, nil
	}

	blocked := Blocked{}

	for _, gateway := range f.saved.Config.gateways() {
		ofSubnet, err := f.probeSubnet(ctx, f.table, gateway)
		if err != nil {
			return nil, err
		}

		for path, isBlocked := range ofSubnet {
			blocked[path] = blocked[path] || isBlocked
		}
	}

	f.probes = probeCache{blocked: blocked, generation: f.verified, probed: now}

	return blocked, nil
}

// probeSubnet probes the paths of the jails behind a gateway. It returns nil if no jail is attached there.
func (f *Firewall) probeSubnet(ctx context.Context, table *nft.Table, gateway netip.Prefix) (Blocked, error) {
	link, err := netlink.LinkByIndex(routeTo(gateway.Addr().Next()).LinkIndex)
	if err != nil || !strings.HasPrefix(link.Attrs().Name, BridgePrefix) || !hasCarrier(link) {
		return nil, nil //nolint:nilerr // there is no route
	}

	config := f.saved.Config
	bridge := link.Attrs().Index
	probes := slices.Concat(config.probesFromJails(gateway, bridge), config.probesFrom(visitor{Address: stranger()}, gateway))

	blocked, err := f.send(ctx, table, bridge, probes)
	if err != nil || !blocked[Inbound] {
		return blocked, err
	}

	isAdmitted, err := f.admitsAVisitor(ctx, table, bridge, gateway)
	blocked[Inbound] = !isAdmitted

	return blocked, err
}

func hasCarrier(link netlink.Link) bool { return link.Attrs().RawFlags&unix.IFF_LOWER_UP != 0 }

// A visitor is another machine that has connected to a published port.
type visitor struct {
	Address netip.Addr `json:"address"`
	Port    int        `json:"port"` // in the jail; 0 stands for all published ports
}

// admitsAVisitor repeats a few recent connections as probes, because a firewall may admit only some clients on purpose,
// such as an office or a CDN. It remembers the visitor that gets through, who may not come again for days.
func (f *Firewall) admitsAVisitor(ctx context.Context, table *nft.Table, bridge int, gateway netip.Prefix) (bool, error) {
	const maxVisitors = 4

	recent, err := table.Elements(f.conn.Conn, visitorSet)
	if err != nil {
		return false, err
	}

	visitors := []visitor{f.saved.Visitor}
	for _, e := range recent[:min(len(recent), maxVisitors)] {
		visitors = append(visitors, visitor{netip.AddrFrom4([4]byte(e.Key)), int(binary.BigEndian.Uint16(e.Key[4:]))})
	}

	for _, v := range visitors {
		blocked, err := f.send(ctx, table, bridge, f.saved.Config.probesFrom(v, gateway))
		if err != nil {
			return false, err
		}

		if isBlocked, wasProbed := blocked[Inbound]; !wasProbed || isBlocked {
			continue
		}

		if v == f.saved.Visitor {
			return true, nil
		}

		next := f.saved
		next.Visitor = v

		return true, f.save(ctx, next)
	}

	return false, nil
}

// send injects probes through a bridge, and reads from the table what has become of them.
func (f *Firewall) send(ctx context.Context, table *nft.Table, bridge int, probes []probe) (Blocked, error) {
	first := 1024 + rand.N[uint16](60000)
	for i := range probes {
		probes[i].id = first + uint16(i)
	}

	err := injectAll(probes, bridge)
	if err != nil {
		return nil, err
	}

	var blocked Blocked

	// The kernel has usually handled a probe when it is sent, but may leave that to another CPU.
	err = wait.Poll{Interval: 5 * time.Millisecond, Timeout: 100 * time.Millisecond}.Until(ctx, func() (bool, error) {
		entered, enteredErr := table.Elements(f.conn.Conn, enteredSet)
		passed, passedErr := table.Elements(f.conn.Conn, passedSet)

		blocked = Blocked{}

		for _, p := range probes {
			if isBlocked, isKnown := blocked[p.path]; p.isIn(entered) && (isBlocked || !isKnown) {
				blocked[p.path] = !p.isIn(passed)
			}
		}

		isPending := func(p probe) bool { return !p.isIn(entered) || blocked[p.path] }

		return !slices.ContainsFunc(probes, isPending), errors.Join(enteredErr, passedErr)
	})
	if errors.Is(err, wait.ErrTimeout) {
		err = nil
	}

	return blocked, err
}

func (p probe) isIn(set []nftables.SetElement) bool {
	return slices.ContainsFunc(set, func(e nftables.SetElement) bool { return binary.BigEndian.Uint16(e.Key) == p.id })
}

// routeTo returns the zero value if an address is unreachable.
func routeTo(address netip.Addr) netlink.Route {
	if !address.IsValid() {
		return netlink.Route{}
	}

	routes, err := netlink.RouteGet(address.AsSlice())
	if err != nil || len(routes) == 0 {
		return netlink.Route{}
	}

	return routes[0]
}

// probesFromJails uses the real interfaces and subnets, because the rules of other firewalls name them.
func (c Config) probesFromJails(gateway netip.Prefix, bridge int) (all []probe) {
	// The jails of an application need all ports, and a firewall may allow just the well-known ones.
	const anyPort = 49151

	jail := gateway.Addr().Next()

	add := func(path Path, to netip.Addr, port uint16) {
		all = append(all, probe{path: path, ingress: bridge, from: jail, to: netip.AddrPortFrom(to, port)})
	}

	add(BetweenJails, jail, anyPort)

	servesDNS := c.Services.IsValid() && routeTo(clusterapi.DNSAddress(c.Services)).Type == unix.RTN_LOCAL
	if servesDNS && c.Subnet.Contains(jail) {
		add(ToRelay, clusterapi.DNSAddress(c.Services), dnsPort)
	}

	if routeTo(stranger()).Src != nil {
		add(Outbound, stranger(), 443)
	}

	return all
}

// probesFrom returns the probes from a visitor to the published TCP ports of a subnet. It returns none if the host has no
// route to the visitor.
func (c Config) probesFrom(v visitor, gateway netip.Prefix) (all []probe) {
	const maxProbes = 16

	uplink := routeTo(v.Address)

	public, hasRoute := netip.AddrFromSlice(uplink.Src.To4())
	if !hasRoute {
		return nil
	}

	for _, link := range slices.Sorted(maps.Keys(c.Targets)) {
		for _, port := range c.Targets[link].Ports {
			isPublic := port.HostIP == "" || port.Address() == public || port.Address() == netip.IPv4Unspecified()
			isInSubnet := gateway.Contains(c.Targets[link].Address.Addr())
			isVisited := port.Network() == "tcp" && (v.Port == 0 || v.Port == port.ContainerPort)

			if isPublic && isInSubnet && isVisited && len(all) < maxProbes {
				to := netip.AddrPortFrom(public, uint16(port.HostPort))
				all = append(all, probe{path: Inbound, ingress: uplink.LinkIndex, from: v.Address, to: to})
			}
		}
	}

	return all
}

func injectAll(probes []probe, bridge int) error {
	socket, err := unix.Socket(unix.AF_PACKET, unix.SOCK_RAW|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return fmt.Errorf("open a packet socket: %w", err)
	}

	// The kernel takes milliseconds to close a packet socket.
	defer func() { go unix.Close(socket) }() //nolint:errcheck // nothing is buffered

	if err := unix.SetsockoptInt(socket, unix.SOL_SOCKET, unix.SO_MARK, stamp); err != nil {
		return fmt.Errorf("mark a probe: %w", err)
	}

	for _, p := range probes {
		if err := p.inject(socket, bridge); err != nil {
			return err
		}
	}

	return nil
}
