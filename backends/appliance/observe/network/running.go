package network

import (
	"context"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/tlspu/keel/backends/appliance/conf"
	"github.com/tlspu/keel/backends/appliance/observe"
	"github.com/tlspu/keel/core/drift"
)

// runningAddress adds the interface's current addresses to r if they lack the configured one.
func runningAddress(ctx context.Context, h observe.Host, i conf.Interface, r observe.Reading) observe.Reading {
	if !h.Live {
		return r
	}

	out := h.Query(ctx, "ip", "-o", "addr", "show")
	device, _, _ := strings.Cut(i.Name, ":") // eth0:1 is a label on eth0
	var running []string

	for _, line := range conf.Lines(out.Text) {
		words := conf.Words(line)
		if len(words) < 4 || !strings.HasPrefix(words[2], "inet") {
			out.Problem = observe.UnexpectedOutput(out)
			break
		}

		matches := words[1] == device && words[2] == i.Family
		wrongScope := wordAfter(words, "scope") == "link" && !i.Address.Addr().IsLinkLocalUnicast()
		if !matches || wrongScope || slices.Contains(words, "dadfailed") {
			continue
		}

		if _, bits, ok := strings.Cut(wordAfter(words, "peer"), "/"); ok {
			words[3] += "/" + bits
		}

		running = append(running, words[3])
	}

	return requireRunning(r, running, out)
}

// runningGateway adds the interface's current default gateways to r if they lack the configured one.
func runningGateway(ctx context.Context, h observe.Host, i conf.Interface, r observe.Reading) observe.Reading {
	if !h.Live {
		return r
	}

	out := h.Query(ctx, "ip", "-f", i.Family, "route", "show", "default")
	device, _, _ := strings.Cut(i.Name, ":")
	var running []string

	for _, line := range conf.Lines(out.Text) {
		words := conf.Words(line)
		switch {
		case !slices.Contains(words, "default") && words[0] != "nexthop":
			out.Problem = observe.UnexpectedOutput(out)
		case wordAfter(words, "dev") == device && wordAfter(words, "via") != "":
			running = append(running, wordAfter(words, "via"))
		}
	}

	return requireRunning(r, running, out)
}

func requireRunning(r observe.Reading, running []string, out observe.Content) observe.Reading {
	switch {
	case !out.OK():
		return r.WithRunning(*out.Problem, out.Source)
	case len(running) == 0:
		return r.WithRunning(nil, out.Source)
	case !slices.Contains(running, drift.Text(r.Value)):
		return r.WithRunning(strings.Join(running, ", "), out.Source)
	}

	return r
}

func wordAfter(words []string, key string) string {
	if i := slices.Index(words, key); i >= 0 && i+1 < len(words) {
		return words[i+1]
	}
	return ""
}

// runningWireGuard adds the kernel's state to the readings from a wg-quick file. An interface
// that is down and idle peers are only listed: no spec declares either. Endpoints are not
// compared, because peers roam.
func runningWireGuard(
	ctx context.Context,
	h observe.Host,
	device string,
	w conf.WireGuard,
	all []observe.Reading,
) []observe.Reading {
	if !h.Live {
		return all
	}

	at := func(names ...string) []string {
		return append([]string{"network", "overlay", "wireguard"}, names...)
	}

	status := func(value string, names ...string) {
		r := observe.Found(value, "wg show", at(names...)...)
		r.Status = true
		all = append(all, r)
	}

	if up, problem := h.Exists("/sys/class/net/" + device); !up && problem == nil {
		status("down", "state")
		return all
	}

	allowed, out := peerTable(ctx, h, device, "allowed-ips")
	for i, r := range all {
		switch r.Path[len(r.Path)-1] {
		case "address":
			all[i] = runningAddress(ctx, h, conf.Interface{Name: device, Family: "inet6"}, r)
		case "ipv4_address":
			all[i] = runningAddress(ctx, h, conf.Interface{Name: device, Family: "inet"}, r)
		case "listen_port":
			port := h.Query(ctx, "wg", "show", device, "listen-port")
			if _, err := strconv.Atoi(strings.TrimSpace(port.Text)); err != nil && port.OK() {
				port.Problem = observe.UnexpectedOutput(port)
			}

			all[i] = requireRunning(r, conf.Words(port.Text), port)
		case "allowed_ips":
			all[i] = r.WithRunning(allowed[r.Path[len(r.Path)-2]], out.Source)
			if !out.OK() {
				all[i] = r.WithRunning(*out.Problem, out.Source)
			}
		}
	}

	handshakes, _ := peerTable(ctx, h, device, "latest-handshakes")
	for _, p := range w.Peers {
		delete(allowed, p.PublicKey)

		seconds, err := strconv.ParseInt(strings.Join(handshakes[p.PublicKey], ""), 10, 64)
		if err == nil && seconds == 0 {
			status("none", "peers", p.PublicKey, "handshake")
		} else if err == nil {
			status(
				h.Now().Sub(time.Unix(seconds, 0)).Round(time.Second).String()+" ago",
				"peers",
				p.PublicKey,
				"handshake",
			)
		}
	}

	if len(allowed) > 0 && !w.Commands {
		r := observe.Found(slices.Sorted(maps.Keys(allowed)), out.Source, at("unconfigured_peers")...)
		r.Unlisted = true
		r.Expected = "none"
		r.Hint = "the running interface has peers that are not in its file"
		all = append(all, r)
	}

	return all
}

// peerTable returns one column of "wg show" by public key. It avoids "wg show dump", which
// prints the private key.
func peerTable(ctx context.Context, h observe.Host, device, column string) (map[string][]string, observe.Content) {
	const keyLength = 44
	out := h.Query(ctx, "wg", "show", device, column)
	table := map[string][]string{}

	for _, line := range conf.Lines(out.Text) {
		words := conf.Words(line)
		if len(words) < 2 || len(words[0]) != keyLength {
			out.Problem = observe.UnexpectedOutput(out)
			return nil, out
		}

		table[words[0]] = words[1:]
	}

	return table, out
}
