package linux

import (
	apijail "github.com/tlspu/keel/api/jail"
)

// A port is private if its hostIP is 127.0.0.1, which only the host reaches, or the address of a bridge,
// which the jails reach too. Linux accepts packets for any of its addresses on every interface, so the
// address alone keeps no neighbour away.

// onBridge returns a function that reports whether a port is published on the address of a bridge.
func (f firewall) onBridge() (func(apijail.Port) bool, error) {
	addresses, err := addressesByInterface()

	gateways := map[string]bool{}
	for _, target := range f.Targets {
		gateways[apijail.Gateway(target.Address).Addr().String()] = true
	}

	for _, prefixes := range addresses.Bridges {
		for _, prefix := range prefixes {
			gateways[prefix.Addr().String()] = true
		}
	}

	return func(p apijail.Port) bool { return gateways[p.HostIP] }, err
}
