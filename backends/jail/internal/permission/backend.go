package permission

import (
	"errors"
	"net/netip"
	"strconv"
	"strings"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
)

// CheckBackend returns an error if the allow-lists apply to an Ingress, and Backends does not list the address of one
// of its backends. Such a backend publishes something that only the host could reach before.
func (p Policy) CheckBackend(backend netip.AddrPort, isFromCluster bool) error {
	if !p.restricts(isFromCluster) {
		return nil
	}

	for _, entry := range p.Backends {
		network, port, err := parseBackend(entry)
		if err == nil && network.Contains(backend.Addr()) && (port == 0 || port == backend.Port()) {
			return nil
		}
	}

	return jailapi.Invalid.Errorf("backend %s is not allowed: add it to the agent's --allow-backend", backend)
}

// parseBackend parses an entry of Policy.Backends, such as 192.168.1.20:8123 or 192.168.1.0/24. The port is 0 if the
// entry allows all ports.
func parseBackend(entry string) (network netip.Prefix, port uint16, err error) {
	text, portText, hasPort := strings.Cut(entry, ":")

	network, err = apijail.ParseNetwork(text)
	number, portErr := strconv.ParseUint(portText, 10, 16)

	if err != nil || (hasPort && (portErr != nil || number == 0)) {
		return network, 0, errors.New("must be an IPv4 address or network with an optional port, such as 192.168.1.20:8123")
	}

	return network, uint16(number), nil
}
