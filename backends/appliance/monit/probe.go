package monit

import (
	"context"
	"fmt"
	"net/netip"
	"regexp"
	"slices"
	"strings"

	"github.com/tlspu/keel/backends/appliance/manifest"
	"github.com/tlspu/keel/backends/appliance/observe"
)

// anyLoopback makes Monit try each address of that name, and so both families.
const anyLoopback = "localhost"

// Services records where the services in the manifests really listen on a host, so that Monit's checks can be
// adapted.
type Services struct {
	listeners []observe.Listener
	// probed has the address of each check in the current ManifestFile. A service that is down
	// keeps it, so that the file does not change with the state of the service.
	probed map[string]string
	// socketUnits start a service on demand.
	socketUnits []string
	// localhost has the addresses of that name.
	localhost []netip.Addr
}

var (
	probedAddress  = regexp.MustCompile(`(?m)^check host keel-check-(\S+) with address (localhost|[0-9a-f.:]+)$`)
	localhostEntry = regexp.MustCompile(`(?m)^[ \t]*(\S+)[^#\n]*[ \t]localhost(?:[ \t#]|$)`)
)

// ReadServices reads where services listen. Without that knowledge, checks stay as they are.
func ReadServices(ctx context.Context, h observe.Inspector) Services {
	s := Services{probed: map[string]string{}}
	s.socketUnits, _ = h.List("/etc/systemd/system/sockets.target.wants")

	if h.Live {
		s.listeners, _ = h.Listeners(ctx)
	}

	for _, match := range probedAddress.FindAllStringSubmatch(h.ReadFile(ManifestFile).Text, -1) {
		s.probed[match[1]] = match[2]
	}

	for _, match := range localhostEntry.FindAllStringSubmatch(h.ReadFile(observe.HostsFile).Text, -1) {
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

// reaches reports whether something listens where a probe connects.
func (s Services) reaches(host string, port int) bool {
	addresses := s.localhost
	if address, err := netip.ParseAddr(host); err == nil {
		addresses = []netip.Addr{address}
	}

	return slices.ContainsFunc(s.onPort(port), func(l observe.Listener) bool {
		return slices.ContainsFunc(addresses, l.Accepts)
	})
}

// address returns where to probe a local service. declared is its address in the manifest, or "".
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

// units returns the units of which one must be active for a service to be available.
func (s Services) units(service string) string {
	socket := strings.TrimSuffix(service, ".service") + ".socket"
	if slices.Contains(s.socketUnits, socket) {
		return service + " " + socket
	}

	return service
}

// ListensElsewhere reports whether a probe fails only because it connects to the wrong place: nothing
// listens there, but the unit accepts connections on another address or port.
func ListensElsewhere(ctx context.Context, h observe.Inspector, unit, host string, port int) bool {
	s := ReadServices(ctx, h)
	if s.reaches(host, port) {
		return false
	}

	return slices.ContainsFunc(s.listeners, func(l observe.Listener) bool {
		cgroups := h.ReadFile(fmt.Sprintf("/proc/%d/cgroup", l.PID)).Text
		return l.Protocol == "tcp" && strings.Contains(cgroups, "/"+unit+"\n")
	})
}
