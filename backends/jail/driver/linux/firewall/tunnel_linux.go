package firewall

import (
	"github.com/google/nftables"

	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/driver/linux/nft"
)

// addTunnel adds rules that drop cluster traffic on all interfaces except the tunnel, the bridges and loopback. So even
// a wrong route cannot make that traffic bypass the encryption.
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

	// Only restrict the host's own traffic once the cluster is set up. Before that, the host may need these addresses
	// for another network.
	if b.Cluster.IsValid() {
		leaving(nft.Destination.In(b.Cluster), nft.Drop())
		arriving(nft.Source.In(b.Cluster), nft.Drop())
	}
}
