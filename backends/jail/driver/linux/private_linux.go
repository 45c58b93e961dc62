package linux

import (
	"errors"
	"net/netip"
	"os"
	"slices"

	"github.com/google/nftables"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/core/host"
)

// A port is private if its hostIP is 127.0.0.1, which only the host reaches, or the address of a bridge,
// which the jails reach too. Linux accepts packets for any of its addresses on every interface, so the
// address alone keeps no neighbour away.

// hasLoopbackPorts reports whether a port is published on 127.0.0.1.
func (f firewall) hasLoopbackPorts() bool {
	for _, target := range f.Targets {
		if slices.ContainsFunc(target.Ports, apijail.Port.OnLoopback) {
			return true
		}
	}

	return false
}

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

// addLoopbackGuard keeps the jails away from the host's own loopback, which routeLoopback opens to them
// (CVE-2020-8558). Replies pass, because they are translated later.
func addLoopbackGuard(r ruleset) {
	loopback := netip.MustParsePrefix("127.0.0.0/8")

	guard := r.chain("loopback", nftables.ChainTypeFilter, nftables.ChainHookPrerouting, nftables.ChainPriorityRaw)
	guard(matchFromJail(), matchSubnet(destinationOffset, loopback), drop())
	guard(matchFromJail(), matchSource(loopback), drop())
}

// routeLoopback lets packets from 127.0.0.1 cross the bridges, as long as a port needs that.
func (f firewall) routeLoopback() (err error) {
	value := "0"
	if f.hasLoopbackPorts() {
		value = "1"
	}

	for _, bridge := range f.Bridges {
		writeErr := os.WriteFile("/proc/sys/net/ipv4/conf/"+bridge+"/route_localnet", []byte(value), 0)
		if !host.IsMissing(writeErr) {
			err = errors.Join(err, writeErr)
		}
	}

	return err
}
