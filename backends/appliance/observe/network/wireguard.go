package network

import (
	"context"
	"fmt"
	"net/netip"
	"path"
	"slices"
	"strings"

	"github.com/tlspu/keel/backends/appliance/conf"
	"github.com/tlspu/keel/backends/appliance/observe"
	"github.com/tlspu/keel/core/drift"
)

// ReadWireGuard reads network.overlay.wireguard from one file in /etc/wireguard. It prefers the file of the interface
// that the spec declares, then wg0.conf, and then the first file by name. The readings never contain the private key.
func ReadWireGuard(ctx context.Context, insp observe.Inspector) []observe.Reading {
	names, problem := insp.Glob("/etc/wireguard/*.conf")
	if problem != nil {
		return []observe.Reading{observe.Unreadable(problem, wireGuardPath()...)}
	}
	if len(names) == 0 {
		return nil
	}

	name := names[0]
	for _, device := range []string{"wg0", insp.Spec.Text(wireGuardPath("interface")...)} {
		if file := "/etc/wireguard/" + device + ".conf"; slices.Contains(names, file) {
			name = file
		}
	}

	file := insp.ReadFile(name)
	if !file.OK() {
		return []observe.Reading{observe.Unreadable(file.Problem, wireGuardPath()...)}
	}

	config, err := conf.ParseWireGuard(file.Text)
	if err != nil {
		problem := observe.Unknownf(drift.Malformed, "%s %v", file.Source, err)
		return []observe.Reading{observe.Unreadable(problem, wireGuardPath()...)}
	}

	device := strings.TrimSuffix(path.Base(name), ".conf")
	found := wireGuardReadings{source: file.Source}

	reading := found.add(device, "interface")
	if len(names) > 1 {
		reading.Hint = insp.DisplayPath("/etc/wireguard") + " configures several interfaces, but the spec describes one"
	}

	found.addAddress(config, "address", netip.Addr.Is6)
	found.addAddress(config, "ipv4_address", netip.Addr.Is4)
	found.addPort(insp, config)
	found.addKey(config, device)
	found.addPeers(config)

	return runningWireGuard(ctx, insp, device, config, found.all)
}

// wireGuardPath returns the path of a field below network.overlay.wireguard in the spec.
func wireGuardPath(keys ...string) []string {
	return append([]string{"network", "overlay", "wireguard"}, keys...)
}

// wireGuardReadings collects the readings from one wg-quick file.
type wireGuardReadings struct {
	source string
	all    []observe.Reading
}

// add appends a reading and returns a pointer to it. The pointer is valid only until the next reading is appended,
// because the slice may be reallocated.
func (r *wireGuardReadings) add(value any, keys ...string) *observe.Reading {
	r.all = append(r.all, observe.Found(value, r.source, wireGuardPath(keys...)...))
	return &r.all[len(r.all)-1]
}

func (r *wireGuardReadings) addAddress(config conf.WireGuard, key string, inFamily func(netip.Addr) bool) {
	addresses := slices.DeleteFunc(slices.Clone(config.Addresses), func(p netip.Prefix) bool {
		return !inFamily(p.Addr())
	})
	if len(addresses) == 0 {
		return
	}

	reading := r.add(addresses[0].String(), key)
	if len(addresses) > 1 {
		reading.Hint = fmt.Sprintf("%s also has %s", r.source, addresses[1])
	}
}

func (r *wireGuardReadings) addPort(insp observe.Inspector, config conf.WireGuard) {
	switch {
	case config.ListenPort > 0:
		r.add(int64(config.ListenPort), "listen_port")
	case insp.Spec.Has(wireGuardPath()...) && !insp.Spec.Has(wireGuardPath("listen_port")...):
		r.add(drift.Skip{Reason: "neither the spec nor " + r.source + " sets a port"}, "listen_port")
	}
}

func (r *wireGuardReadings) addKey(config conf.WireGuard, device string) {
	switch {
	case config.InlineKey:
		reading := r.add(nil, "private_key")
		reading.Secret = "wireguard_" + device
	case config.KeyFile != "":
		r.add(strings.ReplaceAll(config.KeyFile, "%i", device), "private_key", "file")
	}
}

func (r *wireGuardReadings) addPeers(config conf.WireGuard) {
	if config.Commands {
		problem := observe.Unknownf(drift.Unsupported, "%s runs commands, which may add peers", r.source)
		r.all = append(r.all, observe.Unreadable(problem, wireGuardPath("peers")...))
	}

	for _, peer := range config.Peers {
		if peer.Endpoint != "" {
			r.add(peer.Endpoint, "peers", peer.PublicKey, "endpoint")
		}

		var allowed []string
		for _, prefix := range peer.AllowedIPs {
			allowed = append(allowed, prefix.Masked().String())
		}
		if allowed != nil {
			r.add(allowed, "peers", peer.PublicKey, "allowed_ips")
		}

		if peer.Keepalive > 0 {
			r.add(int64(peer.Keepalive), "peers", peer.PublicKey, "persistent_keepalive")
		}
	}
}
