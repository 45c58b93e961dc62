package freebsd

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"golang.zx2c4.com/wireguard/wgctrl/wgtypes"

	"github.com/tlspu/keel/api/clusterapi"
	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/report"
)

const (
	kldloadPath = "/sbin/kldload"
	wgPath      = "/usr/bin/wg"
)

// A tunnel manages the WireGuard interface of a node; see if_wg(4). It runs wg(8), because the library wgctrl needs cgo
// on FreeBSD.
type tunnel struct{ *system }

func (t tunnel) describeHost(ctx context.Context) (clusterapi.NodeInfo, error) {
	routes, err := network(t).routes(ctx)
	if err != nil {
		return clusterapi.NodeInfo{}, err
	}

	return clusterapi.NodeInfo{Networks: networksOf(routes), NoTunnel: report.OneLine(t.check(ctx))}, nil
}

func networksOf(routes []route) (networks []netip.Prefix) {
	// A shorter prefix is a default route, or one of the two /1 routes with which a VPN overrides the default route.
	const minBits = 8

	for _, r := range routes {
		isOwn := r.isOurs || strings.HasPrefix(r.device, owner) || r.device == driver.TunnelInterface || r.device == "lo0"
		if !isOwn && r.to.Bits() >= minBits {
			networks = append(networks, r.to)
		}
	}

	return networks[:min(len(networks), clusterapi.MaxHostNetworks)]
}

// check loads the WireGuard kernel module if necessary. It returns an error if the host cannot run WireGuard.
func (t tunnel) check(ctx context.Context) error {
	_, err := t.query(ctx, kldstatPath, "-m", "if_wg")
	if err != nil {
		_, err = t.do(ctx, kldloadPath, "-n", "if_wg")
	}
	if err == nil {
		_, err = t.query(ctx, wgPath, "--version")
	}
	if err != nil {
		return fmt.Errorf("the tunnel needs if_wg and wg of the base system: %w", err)
	}

	return nil
}

// configure creates, repairs or removes the WireGuard interface to match c.Mesh. It does not interrupt existing
// sessions.
func (t tunnel) configure(ctx context.Context, c driver.Cluster) error {
	h, err := network(t).interfaces(ctx)
	if err != nil {
		return err
	}

	switch link := h.all[driver.TunnelInterface]; {
	case c.Mesh == nil && link == nil:
		return nil
	case c.Mesh == nil:
		return network(t).set(ctx, link.name, "destroy")
	case link == nil:
		if _, err := t.do(ctx, ifconfigPath, "wg", "create", "name", driver.TunnelInterface); err != nil {
			return err
		}
	}

	return errors.Join(t.setPeers(ctx, *c.Mesh), t.bringUp(ctx, h, c))
}

// bringUp sets the address and the MTU of the interface, and brings it up. The interface gets the gateway's address, so
// the host uses that as the source address of its own packets through the tunnel.
func (t tunnel) bringUp(ctx context.Context, h *hostNet, c driver.Cluster) error {
	address := netip.PrefixFrom(apijail.Gateway(c.Subnet).Addr(), 31) // the bridge already has the route for the /32
	mtu := network(t).uplinkMTU(ctx)

	for _, i := range h.all {
		isOwn := func(words []string) bool { return words[0] == c.Mesh.Address.String() }
		if slices.ContainsFunc(i.addresses, isOwn) {
			mtu = min(mtu, i.mtu)
		}
	}

	mtu -= driver.TunnelOverhead

	if link := h.all[driver.TunnelInterface]; link != nil && link.up && link.mtu == mtu {
		if addresses, err := link.prefixes(); err != nil || slices.Contains(addresses, address) {
			return err
		}
	}

	return network(t).set(ctx, driver.TunnelInterface, "inet", address.String(), "mtu", strconv.Itoa(mtu), "up")
}

func (t tunnel) setPeers(ctx context.Context, mesh driver.Mesh) error {
	key, err := wgtypes.NewKey(mesh.PrivateKey)
	if err != nil {
		return errors.New("this node has no WireGuard key: join again with a token from keel cluster token --node NAME")
	}

	config := newTunnelConfig(key, mesh.Peers)

	dump, err := t.query(ctx, wgPath, "show", driver.TunnelInterface, "dump")
	if err != nil || config.matches(dump) {
		return err
	}

	argv := []string{wgPath, "syncconf", driver.TunnelInterface, "/dev/stdin"}
	_, err = t.Run.Run(ctx, command.Cmd{Argv: argv, Stdin: []byte(config.text), Timeout: timeout})

	return err
}

// A tunnelConfig is the wanted state of the interface.
type tunnelConfig struct {
	text  string          // the configuration file for wg(8), including the private key
	facts map[string]bool // what matches expects: one line for the interface, and one for each peer
}

// newTunnelConfig builds the configuration for the given peers. Each peer may send only from its own subnet.
func newTunnelConfig(key wgtypes.Key, peers map[netip.Prefix]clusterapi.NodeRoute) tunnelConfig {
	c := tunnelConfig{
		text:  fmt.Sprintf("[Interface]\nPrivateKey = %s\nListenPort = %d\n", key, clusterapi.TunnelPort),
		facts: map[string]bool{fmt.Sprintln(key.PublicKey(), clusterapi.TunnelPort): true},
	}

	for subnet, peer := range peers {
		if !peer.Key.IsValid() {
			continue // the node with the invalid key reports the problem itself
		}

		endpoint := netip.AddrPortFrom(peer.Address, clusterapi.TunnelPort)

		c.text += fmt.Sprintf("[Peer]\nPublicKey = %s\nEndpoint = %s\nAllowedIPs = %s\nPersistentKeepalive = 25\n", peer.Key, endpoint, subnet)
		c.facts[fmt.Sprintln(peer.Key, endpoint, subnet)] = true
	}

	return c
}

// matches reports whether the output of "wg show INTERFACE dump" already agrees with the configuration.
func (c tunnelConfig) matches(dump string) bool {
	facts := map[string]bool{}

	for line := range strings.Lines(dump) {
		switch f := strings.Fields(line); len(f) {
		case 4: // private key, public key, port, mark
			facts[fmt.Sprintln(f[1], f[2])] = true
		case 8: // public key, shared key, endpoint, allowed addresses, and counters
			facts[fmt.Sprintln(f[0], f[2], f[3])] = true
		default:
			return false
		}
	}

	return maps.Equal(facts, c.facts)
}
