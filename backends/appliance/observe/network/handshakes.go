package network

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/tlspu/keel/backends/appliance/conf"
	"github.com/tlspu/keel/backends/appliance/observe"
)

// maxHandshakeAge is the age of a handshake after which a peer counts as unreachable. WireGuard
// renews a session in use after 2 minutes.
const maxHandshakeAge = 3 * time.Minute

// overlayState reads the handshakes and MTU of a running WireGuard interface.
func overlayState(ctx context.Context, h observe.Host, device string, w conf.WireGuard) []observe.Reading {
	if !h.Live {
		return nil
	}
	at := func(names ...string) []string { return append([]string{"network", "overlay", "wireguard"}, names...) }
	follows := func(r observe.Reading, wanted any) observe.Reading {
		r.Unlisted, r.Expected = true, wanted
		return r
	}
	var all []observe.Reading
	if w.MTU > 0 {
		result := h.Query(ctx, "ip", "link", "show", "dev", device)
		mtu := follows(observe.Found(nil, result.Source, at("mtu")...), int64(w.MTU))
		if !result.OK() {
			mtu.Value = *result.Problem
		} else if words := strings.Fields(result.Text); slices.Contains(words, "mtu") {
			mtu.Value = append(words, "")[slices.Index(words, "mtu")+1]
		} else {
			mtu.Value = *observe.UnexpectedOutput(result)
		}
		all = append(all, mtu)
	}
	if len(w.Peers) == 0 {
		return all
	}
	const recent = "in the last 3 minutes"
	result := h.Query(ctx, "wg", "show", device, "latest-handshakes")
	if !result.OK() {
		return append(all, follows(observe.Unreadable(result.Problem, at("handshakes")...), recent))
	}
	seconds := map[string]string{}
	for line := range strings.Lines(result.Text) {
		fields := strings.Fields(line)
		if len(fields) != 2 || len(fields[0]) != len(w.Peers[0].PublicKey) {
			return append(all, follows(observe.Unreadable(observe.UnexpectedOutput(result), at("handshakes")...), recent))
		}
		seconds[fields[0]] = fields[1]
	}
	for _, p := range w.Peers {
		r := follows(observe.Found(nil, result.Source, at("peers", p.PublicKey, "handshake")...), recent)
		at, err := strconv.ParseInt(seconds[p.PublicKey], 10, 64)
		switch age := h.Now().Sub(time.Unix(at, 0)); {
		case err != nil: // the interface does not have this peer
		case at == 0:
			r.Value = "none"
		case age <= maxHandshakeAge:
			r.Value = recent
		default:
			r.Value = fmt.Sprintf("%s ago", age.Round(time.Second))
		}
		if p.Keepalive == 0 {
			r.Note = "a peer without persistent_keepalive is also silent when nothing is sent"
		}
		all = append(all, r)
	}
	return all
}
