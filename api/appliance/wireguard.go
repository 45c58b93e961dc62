package appliance

import (
	"cmp"
	"net/netip"
	"slices"

	"github.com/tlspu/keel/api/document"
)

// privateRanges returns the address ranges that the WireGuard overlay network may use.
func privateRanges() []netip.Prefix {
	return []netip.Prefix{
		netip.MustParsePrefix("fc00::/7"),
		netip.MustParsePrefix("10.0.0.0/8"),
		netip.MustParsePrefix("172.16.0.0/12"),
		netip.MustParsePrefix("192.168.0.0/16"),
		netip.MustParsePrefix("100.64.0.0/10"),
	}
}

// A declaredNetwork is a prefix together with the field that declares it.
type declaredNetwork struct {
	netip.Prefix
	path document.Path
}

type networks []declaredNetwork

// add appends the network that s describes. An address without a prefix length becomes a network of that one address.
// Any other text, such as a host name, is ignored.
func (all *networks) add(s string, path document.Path) {
	address, err := netip.ParseAddr(s)
	if err == nil {
		single := netip.PrefixFrom(address.WithZone(""), address.BitLen())
		*all = append(*all, declaredNetwork{Prefix: single, path: path})
	} else if network, err := netip.ParsePrefix(s); err == nil {
		*all = append(*all, declaredNetwork{Prefix: network.Masked(), path: path})
	}
}

// wireguard validates the WireGuard overlay network. The overlay's routes must not cover the networks and gateways of
// the interfaces, or the endpoints of the peers, because traffic to those would then be sent into the tunnel.
func (val *validator) wireguard() {
	at := document.Path{"network", "overlay", "wireguard"}
	if !val.has(at...) {
		if val.has("appliance", "vip") {
			val.conflict(document.Path{"appliance", "vip"}, "network.overlay.wireguard is required")
		}
		return
	}

	needsIPv6 := val.has("appliance", "vip") || !val.has(at.Key("ipv4_address")...)
	if needsIPv6 && !val.has(at.Key("address")...) {
		val.conflict(at.Key("address"), "is missing")
	}

	if slices.Contains(val.spec.Keys("network", "interfaces"), val.device()) {
		val.conflict(at.Key("interface"), "%s is already declared in network.interfaces: choose another name", val.device())
	}

	var peers []*document.Value
	if list := val.spec.Get(at.Key("peers")...); list != nil {
		peers = list.Items
	}

	outside := val.uplinks()
	for i, peer := range peers {
		if host, _, ok := splitEndpoint(textOf(peer.Get("endpoint"))); ok {
			outside.add(host, at.Key("peers").Item(i).Key("endpoint"))
		}
	}

	for _, key := range []string{"address", "ipv4_address"} {
		val.checkOverlayPrefix(at.Key(key), val.spec.Get(at.Key(key)...), outside)
	}

	val.vip(at, peers)
	val.checkPeers(at.Key("peers"), peers, outside)
}

// checkPeers validates the allowed_ips of each peer, and checks that no two peers share a public key or a route.
func (val *validator) checkPeers(at document.Path, peers []*document.Value, outside networks) {
	peerOfKey := map[string]int{}
	peerOfRoute := map[string]int{}

	for i, peer := range peers {
		path := at.Item(i)

		key := peer.Get("public_key")
		if other, taken := peerOfKey[textOf(key)]; taken && !null(key) {
			val.fail(path.Key("public_key"), key, "is also the key of peers[%d]: each peer needs its own key", other)
		}

		peerOfKey[textOf(key)] = i

		allowed := peer.Get("allowed_ips")
		if null(allowed) {
			continue
		}

		for _, item := range allowed.Items {
			if prefix().check(item) != "" {
				continue
			}

			route := canonical(item.Text)
			if other, taken := peerOfRoute[route]; taken && other != i {
				val.fail(path.Key("allowed_ips"), item, "%s is also in peers[%d]: "+
					"a network can be routed to only one peer", route, other)
			}

			peerOfRoute[route] = i

			val.checkOverlayPrefix(path.Key("allowed_ips"), item, outside)
		}
	}
}

// device returns the name of the WireGuard interface.
func (val *validator) device() string {
	return cmp.Or(val.spec.Text("network", "overlay", "wireguard", "interface"), "wg0")
}

// checkOverlayPrefix checks that a network of the overlay is in a private range, and overlaps none of the given
// networks outside the overlay.
func (val *validator) checkOverlayPrefix(path document.Path, v *document.Value, outside networks) {
	p, err := netip.ParsePrefix(textOf(v))
	if err != nil {
		return
	}

	p = p.Masked()
	isPrivate := slices.ContainsFunc(privateRanges(), func(all netip.Prefix) bool {
		return all.Bits() <= p.Bits() && all.Contains(p.Addr())
	})

	if !isPrivate {
		val.fail(path, v, "%v must be in fc00::/7, or in a private IPv4 range", p)
	}

	for _, other := range outside {
		if p.Overlaps(other.Prefix) {
			val.fail(path, v, "%v overlaps with %s: traffic to that destination would be sent into "+
				"the WireGuard tunnel", p, other.path)
			return
		}
	}
}

// uplinks returns the networks and gateways of the interfaces.
func (val *validator) uplinks() (all networks) {
	for _, name := range val.spec.Keys("network", "interfaces") {
		for _, family := range []string{"ipv6", "ipv4"} {
			for _, key := range []string{"address", "gateway"} {
				path := document.Path{"network", "interfaces", name, family, key}
				all.add(val.spec.Text(path...), path)
			}
		}
	}

	return all
}

// vip validates appliance.vip, the address that the two nodes of a pair share. The address must consist of the first 96
// bits of the node's overlay network, followed by ffff and any last group: in fd00:1::/64, fd00:1::ffff:1 is valid. It
// must not be the node's own address, or lie in the allowed_ips of a peer.
func (val *validator) vip(at document.Path, peers []*document.Value) {
	path := document.Path{"appliance", "vip"}
	vip, err := netip.ParseAddr(val.spec.Text(path...))
	if err != nil {
		return
	}

	own, err := netip.ParsePrefix(val.spec.Text(at.Key("address")...))
	if err != nil {
		return
	}

	host := vip.As16()
	given := own.Masked().Addr().As16()
	inOwnNetwork := own.Bits() <= 96 && string(host[:12]) == string(given[:12])
	inVIPRange := host[12] == 0xff && host[13] == 0xff

	switch {
	case !inOwnNetwork || !inVIPRange:
		example := [16]byte(append(given[:12:12], 0xff, 0xff, 0, 1))
		val.conflict(path, "must be an address such as %v", netip.AddrFrom16(example))
	case vip == own.Addr():
		val.conflict(path, "must differ from this node's own WireGuard address")
	}

	for i, peer := range peers {
		allowed := peer.Get("allowed_ips")
		if allowed == nil {
			continue
		}

		for _, item := range allowed.Items {
			if p, err := netip.ParsePrefix(item.Text); err == nil && p.Contains(vip) {
				val.conflict(path, "must not be inside the allowed_ips of peers[%d]", i)
			}
		}
	}
}
