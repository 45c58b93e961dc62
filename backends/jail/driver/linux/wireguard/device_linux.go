package wireguard

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"sync"
	"time"

	"golang.zx2c4.com/wireguard/wgctrl"
	"golang.zx2c4.com/wireguard/wgctrl/wgtypes"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/backends/jail/driver"
)

const (
	// keepalive is the persistent keepalive interval. Setting it also makes a rebooted node start a handshake with its
	// peers at once. The peers would otherwise keep using their old sessions for 15 seconds.
	keepalive = 25 * time.Second

	// sessionLifetime is Reject-After-Time of the WireGuard paper, section 6.1.
	sessionLifetime = 3 * time.Minute

	timeout = 10 * time.Second
)

var errStuck = errors.New("the WireGuard interface does not respond: kill the process " + program + ", which the agent then starts again")

// A Device configures the private key and the peers of the host's WireGuard interface. The zero value is ready for use.
type Device struct {
	busy sync.Mutex
	// addresses holds the endpoint address that was last configured for each peer.
	addresses map[wgtypes.Key]netip.Addr
}

// Configure sets the private key, port and peers of the interface. It only changes what differs, so that existing
// sessions continue. An error for one peer does not keep the other peers from being configured.
func (d *Device) Configure(ctx context.Context, want driver.Mesh) error {
	// wgctrl has no deadlines, and wireguard-go can hang. So the work runs in a goroutine, and no second one is started
	// while the first is stuck.
	if !d.busy.TryLock() {
		return errStuck
	}

	ctx, cancel := context.WithTimeoutCause(ctx, timeout, errStuck)
	defer cancel()

	done := make(chan error, 1)

	go func() {
		err := d.configure(want)
		d.busy.Unlock()
		done <- err
	}()

	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

func (d *Device) configure(want driver.Mesh) error {
	key, err := wgtypes.NewKey(want.PrivateKey)
	if err != nil {
		return errors.New("this node has no WireGuard key: join again with a token from keel cluster token --node NAME")
	}

	client, err := wgctrl.New()
	if err != nil {
		return err
	}
	defer client.Close() //nolint:errcheck // nothing is buffered

	have, err := client.Device(driver.TunnelInterface)
	if err != nil {
		return err
	}

	if have.PrivateKey.PublicKey() != key.PublicKey() {
		if err := client.ConfigureDevice(driver.TunnelInterface, wgtypes.Config{PrivateKey: &key}); err != nil {
			return err
		}
	}

	var problem error
	if have.ListenPort != clusterapi.TunnelPort {
		problem = listen(client)
	}

	for _, change := range d.peerChanges(have.Peers, want.Peers) {
		if err := client.ConfigureDevice(driver.TunnelInterface, wgtypes.Config{Peers: []wgtypes.PeerConfig{change}}); err != nil {
			delete(d.addresses, change.PublicKey)
			problem = fmt.Errorf("peer %s: %w", change.PublicKey, err)
		}
	}

	return problem
}

// listen makes the WireGuard interface listen on the cluster's tunnel port. It first checks that
// the port is free, because after a failed bind wireguard-go has no socket at all, and cannot even
// make outgoing connections.
func listen(client *wgctrl.Client) error {
	socket, err := net.ListenUDP("udp", &net.UDPAddr{Port: clusterapi.TunnelPort})
	if err != nil {
		return fmt.Errorf("%w: stop the program that uses this port", err)
	}
	_ = socket.Close()

	return client.ConfigureDevice(driver.TunnelInterface, wgtypes.Config{ListenPort: new(clusterapi.TunnelPort)})
}

// peerChanges returns the changes that turn the interface's current peers into the peers that the routes need. The
// removals come first. Each peer is only allowed to send from its own subnet.
func (d *Device) peerChanges(have []wgtypes.Peer, routes map[netip.Prefix]clusterapi.NodeRoute) []wgtypes.PeerConfig {
	surplus := map[wgtypes.Key]wgtypes.Peer{}
	for _, peer := range have {
		surplus[peer.PublicKey] = peer
	}

	var removals, updates []wgtypes.PeerConfig

	previous := d.addresses
	d.addresses = map[wgtypes.Key]netip.Addr{}

	for subnet, route := range routes {
		key, err := wgtypes.ParseKey(string(route.Key))
		if err != nil {
			continue // the node with the invalid key reports the problem itself
		}

		if previous[key] != route.Address || !isCurrent(surplus[key], subnet, route.Address) {
			updates = append(updates, peerConfig(key, subnet, route.Address))
		}

		d.addresses[key] = route.Address
		delete(surplus, key)
	}

	for key := range surplus {
		removals = append(removals, wgtypes.PeerConfig{PublicKey: key, Remove: true})
	}

	return append(removals, updates...)
}

// isCurrent reports whether a WireGuard peer is already configured with the given subnet and
// address. A different address is accepted if the peer has had a recent handshake, because the peer
// may have moved without the control plane knowing yet.
func isCurrent(peer wgtypes.Peer, subnet netip.Prefix, address netip.Addr) bool {
	hasSubnet := len(peer.AllowedIPs) == 1 && peer.AllowedIPs[0].String() == subnet.String()
	hasEndpoint := peer.Endpoint.String() == endpoint(address).String()
	hasSession := time.Since(peer.LastHandshakeTime) < sessionLifetime

	return hasSubnet && (hasEndpoint || hasSession)
}

func endpoint(address netip.Addr) *net.UDPAddr {
	return net.UDPAddrFromAddrPort(netip.AddrPortFrom(address, clusterapi.TunnelPort))
}

func peerConfig(key wgtypes.Key, subnet netip.Prefix, address netip.Addr) wgtypes.PeerConfig {
	return wgtypes.PeerConfig{
		PublicKey:                   key,
		Endpoint:                    endpoint(address),
		PersistentKeepaliveInterval: new(keepalive),
		ReplaceAllowedIPs:           true,
		AllowedIPs:                  []net.IPNet{{IP: subnet.Addr().AsSlice(), Mask: net.CIDRMask(subnet.Bits(), 32)}},
	}
}
