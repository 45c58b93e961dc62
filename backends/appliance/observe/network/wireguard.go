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

// ReadWireGuard reads the overlay from the file of wg-quick: wg0.conf, else the first one.
// The private key is never read.
func ReadWireGuard(ctx context.Context, h observe.Host) []observe.Reading {
	overlay := []string{"network", "overlay", "wireguard"}
	names, problem := h.Glob("/etc/wireguard/*.conf")
	if problem != nil {
		return []observe.Reading{observe.Unreadable(problem, overlay...)}
	}
	if len(names) == 0 {
		return nil
	}
	name := names[0]
	if slices.Contains(names, "/etc/wireguard/wg0.conf") {
		name = "/etc/wireguard/wg0.conf"
	}
	file := h.ReadFile(name)
	if !file.OK() {
		return []observe.Reading{observe.Unreadable(file.Problem, overlay...)}
	}
	w, err := conf.ParseWireGuard(file.Text)
	if err != nil {
		return []observe.Reading{observe.Unreadable(&drift.Unknown{Kind: drift.Malformed, Reason: file.Source + " " + err.Error()}, overlay...)}
	}
	var all []observe.Reading
	add := func(value any, path ...string) {
		all = append(all, observe.Found(value, file.Source, append(slices.Clone(overlay), path...)...))
	}
	device := strings.TrimSuffix(path.Base(name), ".conf")
	add(device, "interface")
	if len(names) > 1 {
		all[0].Note = fmt.Sprintf("%s configures several interfaces, but the spec describes one", h.DisplayPath("/etc/wireguard"))
	}
	for _, family := range []struct {
		name string
		is4  bool
	}{{"address", false}, {"ipv4_address", true}} {
		of := slices.DeleteFunc(slices.Clone(w.Addresses), func(p netip.Prefix) bool { return p.Addr().Is4() != family.is4 })
		if len(of) > 0 {
			add(of[0].String(), family.name)
		}
		if len(of) > 1 {
			all[len(all)-1].Note = fmt.Sprintf("%s also has %s", file.Source, of[1])
		}
	}
	if w.ListenPort > 0 {
		add(int64(w.ListenPort), "listen_port")
	}
	switch {
	case w.InlineKey:
		add(nil, "private_key")
		all[len(all)-1].Secret = "wireguard_" + device
	case w.KeyFile != "":
		add(strings.ReplaceAll(w.KeyFile, "%i", device), "private_key", "file")
	}
	if w.Commands {
		all = append(all, observe.Unreadable(&drift.Unknown{Kind: drift.Unsupported, Reason: file.Source + " runs commands, which may add peers"}, append(overlay, "peers")...))
	}
	for _, p := range w.Peers {
		if p.Endpoint != "" {
			add(p.Endpoint, "peers", p.PublicKey, "endpoint")
		}
		if len(p.AllowedIPs) > 0 {
			allowed := make([]string, len(p.AllowedIPs))
			for i, prefix := range p.AllowedIPs {
				allowed[i] = prefix.Masked().String()
			}
			add(allowed, "peers", p.PublicKey, "allowed_ips")
		}
		if p.Keepalive > 0 {
			add(int64(p.Keepalive), "peers", p.PublicKey, "persistent_keepalive")
		}
	}
	return append(all, overlayState(ctx, h, device, w)...)
}
