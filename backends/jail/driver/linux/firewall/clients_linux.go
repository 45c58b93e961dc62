package firewall

import (
	"context"
	"encoding/binary"
	"maps"
	"net/netip"
	"slices"

	"golang.org/x/sys/unix"

	apijail "github.com/tlspu/keel/api/jail"
)

// maxClients limits how many source addresses are tried for each published port that seems to be
// blocked. The limit applies separately to the addresses of past clients, and to addresses found in
// firewall rules.
const maxClients = 8

// A clientSearch looks for clients that can reach those published ports which are closed to an arbitrary internet
// address. Such a port is not necessarily broken, because a firewall may deliberately allow only some clients, such as
// an office or a CDN.
type clientSearch struct {
	firewall *Firewall
	bridge   int
	closed   []apijail.Port // the ports for which no client has been found yet
}

func (s *clientSearch) run(ctx context.Context) error {
	if len(s.closed) == 0 {
		return nil
	}

	probes, err := s.fromVisitors()
	if err != nil {
		return err
	}

	if err := s.try(ctx, probes); err != nil {
		return err
	}

	return s.try(ctx, s.fromNamedClients(ctx))
}

// fromVisitors returns test packets for the published ports that appear to be blocked. Their source addresses are
// clients that have reached those ports before: the saved client of each port, and recent clients that nftables has
// recorded.
func (s *clientSearch) fromVisitors() (probes []probe, _ error) {
	f := s.firewall
	recent, err := f.table.Elements(f.conn.Conn, visitorSet)

	for _, port := range s.closed {
		ofPort := probesFrom(f.saved.Clients[port.HostPort], port)

		for _, visit := range recent {
			if int(binary.BigEndian.Uint16(visit.Key[4:])) == port.ContainerPort && len(ofPort) < maxClients {
				ofPort = append(ofPort, probesFrom(netip.AddrFrom4([4]byte(visit.Key)), port)...)
			}
		}

		probes = append(probes, ofPort...)
	}

	return probes, err
}

// fromNamedClients returns test packets that check whether seemingly blocked ports are open to
// specific clients. Their source addresses are taken from the rules of the host's other firewalls.
//
// A firewall may log these packets as if they came from real clients. They are therefore only
// returned after the rules have changed, or a port has become blocked.
func (s *clientSearch) fromNamedClients(ctx context.Context) (probes []probe) {
	f := s.firewall

	isNews := func(port apijail.Port) bool {
		return f.probes.generation != f.verified || !slices.Contains(f.probes.Closed, port)
	}

	if f.NamedClients == nil || !slices.ContainsFunc(s.closed, isNews) {
		return nil
	}

	for _, client := range f.NamedClients(ctx) {
		if len(probes) < maxClients*len(s.closed) && f.saved.Config.isOutside(client) {
			probes = append(probes, probesFrom(client, s.closed...)...)
		}
	}

	return probes
}

// isOutside reports whether an address is on the internet or on the host's LAN. Any other address in a firewall rule
// more likely belongs to a container than to a client.
func (c Config) isOutside(address netip.Addr) bool {
	route := routeTo(address)
	isBehindUplink := route.Type == unix.RTN_UNICAST && route.LinkIndex == routeTo(stranger()).LinkIndex
	isOnLAN := route.Gw == nil

	return isBehindUplink && !c.Cluster.Contains(address) && (isOnLAN || !address.IsPrivate())
}

// try sends test packets, and removes the ports that they reach from the list of blocked ports. It saves the first
// successful client address of each port, because a real visitor may not connect again for days.
func (s *clientSearch) try(ctx context.Context, probes []probe) error {
	f := s.firewall

	next := f.saved
	next.Clients = map[int]netip.Addr{}
	maps.Copy(next.Clients, f.saved.Clients)

	entered, err := f.send(ctx, f.table, s.bridge, probes)

	for _, p := range entered {
		if i := slices.Index(s.closed, p.published); p.passed && i >= 0 {
			s.closed = slices.Delete(s.closed, i, i+1)
			next.Clients[p.published.HostPort] = p.from
		}
	}

	if err != nil || maps.Equal(next.Clients, f.saved.Clients) {
		return err
	}

	return f.save(ctx, next)
}
