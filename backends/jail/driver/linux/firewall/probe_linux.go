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

	// visitedSet has the jails to which another machine has connected within visitTimeout.
	visitedSet   = "visited"
	visitTimeout = 20 * time.Second

	// probeInterval is for changes that nftables does not count, such as those of iptables-legacy.
	probeInterval = 10 * time.Second
)

// stranger stands for a machine on the internet. It is the dummy address of RFC 7600, which no machine has.
func stranger() netip.Addr { return netip.AddrFrom4([4]byte{192, 0, 0, 8}) }

func isProbe() nft.Part { return nft.TCPSequence([]byte(probeSequence)) }

// addProbes records each probe before and after all other firewalls, and then drops it. So no jail and no other
// machine ever receives one.
func (b builder) addProbes() {
	const (
		first = -399 // just after fragments are reassembled
		last  = 10000
	)

	b.DynamicSet(enteredSet, nftables.TypeInetService, 1<<16, 2*time.Second)
	b.DynamicSet(passedSet, nftables.TypeInetService, 1<<16, 2*time.Second)
	b.DynamicSet(visitedSet, nftables.TypeIPAddr, 1<<16, visitTimeout)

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
	forward(nft.New(), nft.To(anyBridge), nft.Redirected(), nft.Record(visitedSet, nft.Destination))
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

	if isClosed, wasProbed := blocked[Inbound]; wasProbed {
		if err := f.trackClosure(ctx, isClosed, now); err != nil {
			return nil, err
		}

		blocked[Inbound] = isClosed && !f.saved.Closure.IsSelective
	}

	f.probes = probeCache{blocked: blocked, generation: f.verified, probed: now}

	return blocked, nil
}

// A closure is a period in which no probe has reached a published port. A firewall may admit only some clients on
// purpose, such as an office or a CDN. So the ports count as open once a real client has got through.
type closure struct {
	Since       time.Time `json:"since"`
	IsSelective bool      `json:"isSelective"`
}

func (f *Firewall) trackClosure(ctx context.Context, isClosed bool, now time.Time) error {
	visited, err := f.table.Elements(f.conn.Conn, visitedSet)
	if err != nil {
		return err
	}

	next := f.saved

	switch {
	case !isClosed:
		next.Closure = closure{}
	case next.Closure.Since.IsZero():
		next.Closure.Since = now
	case len(visited) > 0 && now.Sub(next.Closure.Since).Abs() > visitTimeout: // earlier visits have expired
		next.Closure.IsSelective = true
	}

	if next.Closure == f.saved.Closure {
		return nil
	}

	return f.save(ctx, next)
}

// probeSubnet probes the paths of the jails behind a gateway. It returns nil if no bridge has that subnet yet.
func (f *Firewall) probeSubnet(ctx context.Context, table *nft.Table, gateway netip.Prefix) (Blocked, error) {
	bridge, err := netlink.LinkByIndex(routeTo(gateway.Addr().Next()).LinkIndex)
	if err != nil || !strings.HasPrefix(bridge.Attrs().Name, BridgePrefix) {
		return nil, nil //nolint:nilerr // there is no route
	}

	probes := f.saved.Config.probes(gateway, bridge.Attrs().Index, routeTo(stranger()))
	if err := injectAll(probes, bridge.Attrs().Index); err != nil {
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
	return slices.ContainsFunc(set, func(e nftables.SetElement) bool { return binary.BigEndian.Uint16(e.Key) == p.from.Port() })
}

// routeTo returns the zero value if an address is unreachable.
func routeTo(address netip.Addr) netlink.Route {
	routes, err := netlink.RouteGet(address.AsSlice())
	if err != nil || len(routes) == 0 {
		return netlink.Route{}
	}

	return routes[0]
}

// probes uses the real interfaces, addresses and ports, because the rules of other firewalls name them.
func (c Config) probes(gateway netip.Prefix, bridge int, uplink netlink.Route) (all []probe) {
	const maxProbes = 16

	jail := gateway.Addr().Next()
	firstPort := 1024 + rand.N[uint16](60000)

	add := func(path Path, ingress int, from, to netip.Addr, port uint16) {
		source := netip.AddrPortFrom(from, firstPort+uint16(len(all)))
		all = append(all, probe{path: path, ingress: ingress, from: source, to: netip.AddrPortFrom(to, port)})
	}

	add(BetweenJails, bridge, jail, jail, 80)

	servesDNS := c.Services.IsValid() && routeTo(clusterapi.DNSAddress(c.Services)).Type == unix.RTN_LOCAL
	if servesDNS && c.Subnet.Contains(jail) {
		add(ToRelay, bridge, jail, clusterapi.DNSAddress(c.Services), dnsPort)
	}

	public, hasUplink := netip.AddrFromSlice(uplink.Src.To4())
	if !hasUplink {
		return all
	}

	add(Outbound, bridge, jail, stranger(), 443)

	for _, link := range slices.Sorted(maps.Keys(c.Targets)) {
		for _, port := range c.Targets[link].Ports {
			isPublic := port.HostIP == "" || port.Address() == public || port.Address() == netip.IPv4Unspecified()
			isInSubnet := gateway.Contains(c.Targets[link].Address.Addr())

			if isPublic && isInSubnet && port.Network() == "tcp" && len(all) < maxProbes {
				add(Inbound, uplink.LinkIndex, stranger(), public, uint16(port.HostPort))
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
