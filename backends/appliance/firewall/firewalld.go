package firewall

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/tlspu/keel/backends/appliance/conf"
	"github.com/tlspu/keel/backends/appliance/observe"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/lazy/regexp"
)

var (
	// These patterns match ports and services in the output of firewall-cmd, including those in rich rules.
	firewalldPort     = regexp.MustCompile(`(\d+)(?:-(\d+))?(?:/|" protocol=")(tcp|udp)`)
	firewalldServices = regexp.MustCompile(`(?m)^\s*(?:services|includes):(.*)|service name="([^"]+)"`)

	routeDevice = regexp.MustCompile(` dev (\S+)`)
)

// ClosedByFirewalld returns the ports, such as "80/tcp", that the ruleset opens to everyone but firewalld blocks. It
// also returns the zone that it examined: the zone of the interface with the default route, or else the default zone.
// No ports are returned if firewalld is not running.
func (r Ruleset) ClosedByFirewalld(ctx context.Context, insp observe.Inspector) (closed []string, zone string, problem *drift.Unknown) {
	const (
		notRunning = 252
		// The ruleset opens this port only for DHCP replies. DHCP works under firewalld even if the zone does not list
		// the port, so the port is treated as open.
		dhcpClient = " 68/udp"
	)

	if installed, problem := insp.Exists("/usr/bin/firewall-cmd"); !installed || !insp.Live {
		return nil, "", problem
	}

	switch running, err := insp.Succeeds(ctx, notRunning, "firewall-cmd", "--state"); {
	case err != nil:
		return nil, "", new(drift.UnknownFrom(err))
	case !running:
		return nil, "", nil
	}

	settings := insp.Query(ctx, append([]string{"firewall-cmd", "--list-all"}, uplinkZone(ctx, insp)...)...)
	if !settings.OK() || strings.Contains(settings.Text, "target: ACCEPT") {
		return nil, "", settings.Problem
	}

	open, problem := withServices(ctx, insp, settings.Text, map[string]bool{})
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

// uplinkZone returns the --zone flag of firewall-cmd for the interface with the default route. It returns nil if there
// is no default route or the interface is not assigned to a zone.
func uplinkZone(ctx context.Context, insp observe.Inspector) (flags []string) {
	device := routeDevice.FindStringSubmatch(insp.Query(ctx, "ip", "route", "show", "default").Text)
	if device == nil {
		return nil
	}

	if zone := insp.Query(ctx, "firewall-cmd", "--get-zone-of-interface="+device[1]); zone.OK() {
		return []string{"--zone=" + strings.TrimSpace(zone.Text)}
	}

	return nil
}

// withServices takes settings, some output of firewall-cmd, and appends the definition of each
// firewalld service that it names, so that the text lists the ports of those services too. It
// recurses into included services, and skips those in seen.
func withServices(ctx context.Context, insp observe.Inspector, settings string, seen map[string]bool) (string, *drift.Unknown) {
	for _, list := range firewalldServices.FindAllStringSubmatch(settings, -1) {
		for name := range strings.FieldsSeq(list[1] + list[2]) {
			if seen[name] {
				continue
			}

			seen[name] = true

			service := insp.Query(ctx, "firewall-cmd", "--info-service="+name)
			if !service.OK() {
				return "", service.Problem
			}

			definition, problem := withServices(ctx, insp, service.Text, seen)
			if problem != nil {
				return "", problem
			}

			settings += definition
		}
	}

	return settings, nil
}
