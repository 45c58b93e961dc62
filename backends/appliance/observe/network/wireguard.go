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

// ReadWireGuard reads the wg-quick file of the declared interface, or else wg0.conf, or else
// the first file. The private key is never read.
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
	for _, device := range []string{"wg0", h.Spec.Text(append(overlay, "interface")...)} {
		if file := "/etc/wireguard/" + device + ".conf"; slices.Contains(names, file) {
			name = file
		}
	}

	file := h.ReadFile(name)
	if !file.OK() {
		return []observe.Reading{observe.Unreadable(file.Problem, overlay...)}
	}

	w, err := conf.ParseWireGuard(file.Text)
	if err != nil {
		return []observe.Reading{observe.Unreadable(&drift.Unknown{
			Kind:   drift.Malformed,
			Reason: file.Source + " " + err.Error(),
		}, overlay...)}
	}

	var all []observe.Reading
	add := func(value any, path ...string) {
		all = append(all, observe.Found(value, file.Source, append(slices.Clone(overlay), path...)...))
	}

	device := strings.TrimSuffix(path.Base(name), ".conf")
	add(device, "interface")

	if len(names) > 1 {
		all[0].Hint = fmt.Sprintf("%s configures several interfaces, but the spec describes one",
			h.DisplayPath("/etc/wireguard"))
	}

	families := []struct {
		name string
		is4  bool
	}{{"address", false}, {"ipv4_address", true}}
	for _, family := range families {
		of := slices.DeleteFunc(slices.Clone(w.Addresses), func(p netip.Prefix) bool {
			return p.Addr().Is4() != family.is4
		})

		if len(of) > 0 {
			add(of[0].String(), family.name)
		}
		if len(of) > 1 {
			all[len(all)-1].Hint = fmt.Sprintf("%s also has %s", file.Source, of[1])
		}
	}

	if w.ListenPort > 0 {
		add(int64(w.ListenPort), "listen_port")
	} else if !h.Spec.Has(append(overlay, "listen_port")...) && h.Spec.Has(overlay...) {
		add(drift.Skip{Reason: "neither the spec nor " + file.Source + " sets a port"}, "listen_port")
	}

	switch {
	case w.InlineKey:
		add(nil, "private_key")
		all[len(all)-1].Secret = "wireguard_" + device
	case w.KeyFile != "":
		add(strings.ReplaceAll(w.KeyFile, "%i", device), "private_key", "file")
	}

	if w.Commands {
		all = append(all, observe.Unreadable(&drift.Unknown{
			Kind:   drift.Unsupported,
			Reason: file.Source + " runs commands, which may add peers",
		}, append(overlay, "peers")...))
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

	return runningWireGuard(ctx, h, device, w, all)
}
