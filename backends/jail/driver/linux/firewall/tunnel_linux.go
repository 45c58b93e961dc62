package firewall

import (
	"github.com/google/nftables"

	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/driver/linux/nft"
)

// addTunnel keeps the traffic of the cluster off all other interfaces, whatever the routes say.
func (b builder) addTunnel() {
	leaving := b.Filter("tunnel-out", nftables.ChainHookPostrouting, nftables.ChainPriorityFilter)
	arriving := b.Filter("tunnel-in", nftables.ChainHookPrerouting, nftables.ChainPriorityRaw)

	for _, name := range []string{driver.TunnelInterface, anyBridge, "lo"} {
		leaving(nft.To(name), nft.Accept())
		arriving(nft.From(name), nft.Accept())
	}

	for _, network := range b.Encrypted {
		leaving(nft.From(anyBridge), nft.Destination.In(network), nft.Drop())
	}

	// Until the cluster is set up, it is unknown whether the host itself needs these addresses.
	if b.Cluster.IsValid() {
		leaving(nft.Destination.In(b.Cluster), nft.Drop())
		arriving(nft.Source.In(b.Cluster), nft.Drop())
	}
}
