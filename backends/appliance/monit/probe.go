package monit

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/tlspu/keel/backends/appliance/manifest"
	"github.com/tlspu/keel/backends/appliance/observe"
	"github.com/tlspu/keel/core/lazy/regexp"
)

// anyLoopback is the default address of a probe. Monit tries each address that the name resolves to, so the probe can
// reach a service on either 127.0.0.1 or ::1.
const anyLoopback = "localhost"

// Services records where the services of a host actually listen. RenderManifest uses this information to choose an
// address at which each check can reach its service.
type Services struct {
	listeners []observe.Listener
	// probed holds the address of each check in the current ManifestFile, by check name. While a service is down, its
	// check keeps this address, so that stopping a service does not change the rendered file.
	probed map[string]string
	// socketUnits lists the enabled socket units, which start their services on demand.
	socketUnits []string
	// localhost lists the addresses of the name localhost in /etc/hosts.
	localhost []netip.Addr
}

var (
	probedAddress  = regexp.MustCompile(`(?m)^check host keel-check-(\S+) with address (localhost|[0-9a-f.:]+)$`)
	localhostEntry = regexp.MustCompile(`(?m)^[ \t]*(\S+)[^#\n]*[ \t]localhost(?:[ \t#]|$)`)
)

// ReadServices reads where the services of a host listen. It ignores read errors. If the listening sockets are unknown,
// as on an offline root, existing checks keep their current addresses.
func ReadServices(ctx context.Context, insp observe.Inspector) Services {
	s := Services{probed: map[string]string{}}
	s.socketUnits, _ = insp.List("/etc/systemd/system/sockets.target.wants")

	if insp.Live {
		s.listeners, _ = insp.Listeners(ctx)
	}

	for _, match := range probedAddress.FindAllStringSubmatch(insp.ReadFile(ManifestFile).Text, -1) {
		s.probed[match[1]] = match[2]
	}

	for _, match := range localhostEntry.FindAllStringSubmatch(insp.ReadFile(observe.HostsFile).Text, -1) {
		if address, err := netip.ParseAddr(match[1]); err == nil {
			s.localhost = append(s.localhost, address)
		}
	}

	return s
}

// onPort returns the TCP listeners of a port.
func (s Services) onPort(port int) []observe.Listener {
	return slices.DeleteFunc(slices.Clone(s.listeners), func(l observe.Listener) bool {
		return l.Protocol != "tcp" || l.Port != port
	})
}

// reaches reports whether a listening TCP socket accepts connections to the given host and port. The host is an IP
// address or "localhost".
func (s Services) reaches(host string, port int) bool {
	addresses := s.localhost
	if address, err := netip.ParseAddr(host); err == nil {
		addresses = []netip.Addr{address}
	}

	return slices.ContainsFunc(s.onPort(port), func(l observe.Listener) bool {
		return slices.ContainsFunc(addresses, l.Accepts)
	})
}

// address returns the address at which Monit should probe the local service of c. It picks the
// first of these on which the service listens: declared (from the manifest, or ""), the address
// that Monit probes now, localhost, 127.0.0.1, ::1, or any other. If nothing listens on the port,
// an existing check keeps its address.
func (s Services) address(c manifest.Check, declared string) string {
	candidates := []string{declared, s.probed[c.Name], anyLoopback, "127.0.0.1", "::1"}
	candidates = slices.DeleteFunc(candidates, func(host string) bool { return host == "" })

	listeners := s.onPort(c.Port)
	if len(listeners) == 0 && s.probed[c.Name] != "" {
		return s.probed[c.Name]
	}

	for _, host := range candidates {
		if len(listeners) == 0 || s.reaches(host, c.Port) {
			return host
		}
	}

	return listeners[0].Address.String()
}

// units returns the space-separated units that "systemctl is-active" should test for a service. The list includes the
// service's socket unit if that is enabled, because a socket-activated service is available even while the service unit
// is inactive.
func (s Services) units(service string) string {
	socket := strings.TrimSuffix(service, ".service") + ".socket"
	if slices.Contains(s.socketUnits, socket) {
		return service + " " + socket
	}

	return service
}

// ListensElsewhere reports whether a service has moved away from the given host and port. That is so if nothing listens
// there, but a process of the unit accepts TCP connections on another address or port. Monit's probe is then out of
// date, so "keel monit-restart" does not restart the unit.
func ListensElsewhere(ctx context.Context, insp observe.Inspector, unit, host string, port int) bool {
	s := ReadServices(ctx, insp)
	if s.reaches(host, port) {
		return false
	}

	return slices.ContainsFunc(s.listeners, func(l observe.Listener) bool {
		cgroups := insp.ReadFile(fmt.Sprintf("/proc/%d/cgroup", l.PID)).Text
		return l.Protocol == "tcp" && strings.Contains(cgroups, "/"+unit+"\n")
	})
}
