package linux

import (
	"context"
	"errors"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/google/nftables"
	"golang.org/x/sys/unix"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/driver"
)

// A localServer tells Options.ServeLocal what the driver's files ask for. It is safe for concurrent use.
//
// Ports on loopback are relayed too. The kernel could forward them with route_localnet, but that opens the host's
// loopback to the jails whenever the firewall is flushed (CVE-2020-8558).
type localServer struct {
	system *system

	mu     sync.Mutex
	wanted *driver.Local // nil if the files must be read again

	problems atomic.Pointer[map[string]string]
}

func (l *localServer) invalidate() {
	l.mu.Lock()
	defer l.mu.Unlock()

	l.wanted = nil
}

// update is called after the files have changed. It fails unless the parts with the given keys are served.
func (l *localServer) update(ctx context.Context, required ...string) error {
	l.invalidate()

	if err := l.maintain(ctx); err != nil {
		return err
	}

	return l.problemOf(required)
}

func (l *localServer) maintain(ctx context.Context) (err error) {
	if l.system.ServeLocal == nil {
		return nil
	}

	l.mu.Lock()
	defer l.mu.Unlock()

	if l.wanted == nil {
		l.wanted, err = l.read()
		if err != nil {
			return err
		}
	}

	problems, err := l.system.ServeLocal(ctx, *l.wanted)
	if err == nil {
		l.problems.Store(&problems)
	}

	return err
}

func (l *localServer) problemOf(keys []string) error {
	problems := l.problems.Load()

	for _, key := range keys {
		if problems != nil && (*problems)[key] != "" {
			return errors.New((*problems)[key])
		}
	}

	return nil
}

func (l *localServer) read() (*driver.Local, error) {
	j := jails{l.system}

	ports, err := l.relays()
	if err != nil {
		return nil, err
	}

	names, err := listDir(j.dir(""))
	if err != nil {
		return nil, err
	}

	wanted := &driver.Local{Ports: ports}

	for _, name := range names {
		var namespace unix.Stat_t

		b, _ := j.load(name) // the listing reports a damaged jail, which must not affect the others
		if b.Resolver == nil || unix.Stat(j.netns(name), &namespace) != nil {
			continue
		}

		resolver := driver.JailResolver{Resolver: *b.Resolver, Namespace: j.netns(name), Inode: namespace.Ino}
		wanted.Resolvers = append(wanted.Resolvers, resolver)
	}

	return wanted, nil
}

// relays returns those of all published ports.
func (l *localServer) relays() (all []driver.PortRelay, err error) {
	var saved firewall
	if err := loadState(l.system.RunDir+firewallFile, &saved); err != nil && !errors.Is(err, driver.ErrNotFound) {
		return nil, err
	}

	for _, link := range slices.Sorted(maps.Keys(saved.Targets)) {
		all = append(all, saved.Targets[link].relays()...)
	}

	return all, nil
}

func (t portTarget) relays() (all []driver.PortRelay) {
	for _, port := range t.Ports {
		all = append(all, driver.RelaysOf(port, t.Address.Addr())...)
	}

	return all
}

func (t portTarget) relayKeys() (keys []string) {
	for _, relay := range t.relays() {
		keys = append(keys, relay.Key())
	}

	return keys
}

// checkPort is like driver.CheckPort, but includes IPv6, and does not count the relays as programs of the host.
func (l *localServer) checkPort(port apijail.Port) error {
	relays, err := l.relays()
	if err != nil {
		return err
	}

	addresses, err := driver.PublishedAddresses(port)
	if err != nil {
		return err
	}

	if port.HostIP == "" {
		addresses = append(addresses, netip.IPv6Unspecified())
	}

	for _, address := range addresses {
		port.HostIP = address.String()

		isOwn := slices.ContainsFunc(relays, func(r driver.PortRelay) bool {
			held := apijail.Port{HostIP: r.Listen.Addr().String(), HostPort: int(r.Listen.Port()), Protocol: r.Protocol}

			return held.Conflicts(port)
		})

		if isOwn {
			continue
		}

		if err := driver.TryPort(port, address); err != nil && !errors.Is(err, unix.EAFNOSUPPORT) {
			return err
		}
	}

	return nil
}

// redirectDNS prepares the network namespace of a jail for its resolver.
func (j jails) redirectDNS(ctx context.Context, name string) (err error) {
	defer wrap(&err, "redirect DNS to", driver.ResolverIP)

	const dnsPort = 53

	if err := quarantine(j).EnableLoopback(ctx, name); err != nil {
		return err
	}

	address := netip.MustParseAddr(driver.ResolverIP)

	return j.replaceTable(name, &nftables.Table{Family: nftables.TableFamilyIPv4, Name: "keel-dns"}, func(r ruleset) {
		r.conn.AddTable(r.table)

		output := r.chain("output", nftables.ChainTypeNAT, nftables.ChainHookOutput, nftables.ChainPriorityNATDest)
		for _, protocol := range []string{"udp", "tcp"} {
			output(matchDestination(address.AsSlice()), matchPort(protocol, dnsPort), redirect(address, driver.ResolverPort))
		}
	})
}
