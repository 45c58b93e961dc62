package firewall

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/tlspu/keel/backends/appliance/conf"
	"github.com/tlspu/keel/backends/appliance/observe"
	"github.com/tlspu/keel/core/drift"
)

var (
	// These match the output of firewall-cmd, with its rich rules.
	firewalldPort     = regexp.MustCompile(`(\d+)(?:-(\d+))?(?:/|" protocol=")(tcp|udp)`)
	firewalldServices = regexp.MustCompile(`(?m)^\s*(?:services|includes):(.*)|service name="([^"]+)"`)

	routeDevice = regexp.MustCompile(` dev (\S+)`)
)

// ClosedByFirewalld is like ClosedByUFW. It also returns the zone that closes the ports: that of the interface with
// the default route, or else the default zone.
func (r Ruleset) ClosedByFirewalld(ctx context.Context, h observe.Inspector) (closed []string, zone string, problem *drift.Unknown) {
	const (
		notRunning = 252
		// The ruleset opens this port only for replies. DHCP works under firewalld without it.
		dhcpClient = " 68/udp"
	)

	if installed, problem := h.Exists("/usr/bin/firewall-cmd"); !installed || !h.Live {
		return nil, "", problem
	}

	switch running, err := h.Succeeds(ctx, notRunning, "firewall-cmd", "--state"); {
	case err != nil:
		return nil, "", new(drift.UnknownFrom(err))
	case !running:
		return nil, "", nil
	}

	settings := h.Query(ctx, append([]string{"firewall-cmd", "--list-all"}, uplinkZone(ctx, h)...)...)
	if !settings.OK() || strings.Contains(settings.Text, "target: ACCEPT") {
		return nil, "", settings.Problem
	}

	open, problem := withServices(ctx, h, settings.Text, map[string]bool{})
	spans := firewalldPort.FindAllStringSubmatch(open+dhcpClient, -1)

	for _, protocol := range []string{"tcp", "udp"} {
		for _, port := range r.Ports(protocol) {
			if !slices.ContainsFunc(spans, func(span []string) bool { return span[3] == protocol && inRange(port, span[1], span[2]) }) {
				closed = append(closed, fmt.Sprintf("%d/%s", port, protocol))
			}
		}
	}

	return closed, conf.FirstWord(settings.Text), problem
}

// uplinkZone returns the flag that selects the zone of the interface with the default route, if that has one.
func uplinkZone(ctx context.Context, h observe.Inspector) (flags []string) {
	device := routeDevice.FindStringSubmatch(h.Query(ctx, "ip", "route", "show", "default").Text)
	if device == nil {
		return nil
	}

	if zone := h.Query(ctx, "firewall-cmd", "--get-zone-of-interface="+device[1]); zone.OK() {
		return []string{"--zone=" + strings.TrimSpace(zone.Text)}
	}

	return nil
}

// withServices appends the definitions of the services that some settings name.
func withServices(ctx context.Context, h observe.Inspector, settings string, seen map[string]bool) (string, *drift.Unknown) {
	for _, list := range firewalldServices.FindAllStringSubmatch(settings, -1) {
		for name := range strings.FieldsSeq(list[1] + list[2]) {
			if seen[name] {
				continue
			}

			seen[name] = true

			service := h.Query(ctx, "firewall-cmd", "--info-service="+name)
			if !service.OK() {
				return "", service.Problem
			}

			definition, problem := withServices(ctx, h, service.Text, seen)
			if problem != nil {
				return "", problem
			}

			settings += definition
		}
	}

	return settings, nil
}
