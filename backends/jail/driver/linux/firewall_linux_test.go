package linux_test

import (
	"fmt"
	"net/netip"
	"testing"

	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/driver/linux"
	"github.com/tlspu/keel/test/contract"
	"github.com/tlspu/keel/test/machine"
)

// reloadFirewall does what nftables.service does. Its rule keeps the kernel tracking connections.
const reloadFirewall = `nft 'flush ruleset; add table inet site
	add chain inet site input { type filter hook input priority 0; }
	add rule inet site input ct state established accept'`

// attachEmptyJail connects the jail ka to the default bridge.
func attachEmptyJail(t *testing.T, d driver.Driver) {
	const image = "local/keel/base/empty"
	const root = "local/keel/test/ka"

	must(t, d.Datasets.Create(t.Context(), image, 0, func(string) error { return nil }))
	must(t, d.Datasets.Clone(t.Context(), image, root, 0))
	must(t, d.Jails.Create(t.Context(), driver.Config{Name: "ka", Hostname: "ka", Root: d.Datasets.Path(root)}))
	must(t, d.Network.EnsureBridge(t.Context(), "keel0"))
	must(t, d.Network.Attach(t.Context(), driver.Link{
		Name:    "ka",
		Jail:    "ka",
		Bridge:  "keel0",
		Address: netip.MustParsePrefix("10.78.0.2/24"),
		Gateway: netip.MustParsePrefix("10.78.0.1/24"),
		MACs:    [2]driver.MAC{{2, 0, 0, 0, 0, 1}, {2, 0, 0, 0, 0, 2}},
	}))
}

func TestFirewall_repairsTheFlowsThatBeganWithoutIt(t *testing.T) {
	machine.OnHost(t, machine.Options{Root: "jails-root", Containers: true}, func(t *testing.T) {
		resolver := netip.MustParseAddrPort("10.79.0.1:53")
		service := netip.MustParseAddrPort("10.79.0.2:7")
		outside := netip.MustParseAddrPort(contract.NeighbourAddress + ":7")

		cluster := driver.Cluster{
			Jails:    netip.MustParsePrefix("10.78.0.0/16"),
			Services: netip.MustParsePrefix("10.79.0.0/16"),
			Subnet:   netip.MustParsePrefix("10.78.0.0/24"),
			VIPs:     []netip.Addr{resolver.Addr(), service.Addr()},
			Frontends: []driver.Frontend{
				{Address: resolver, Protocol: "udp"},
				{Address: service, Protocol: "udp", Replicas: []netip.AddrPort{outside}},
			},
		}

		d := open(t)
		attachEmptyJail(t, d)
		must(t, d.ConfigureCluster(t.Context(), cluster, nil))

		traffic().Neighbour(t)
		shell(t, "systemd-run nsenter --net=/run/netns/neighbour socat UDP-RECVFROM:7,fork PIPE")
		shell(t, fmt.Sprintf("systemd-run socat UDP-RECVFROM:%d,bind=%s,fork PIPE", driver.RelayPort, resolver.Addr()))

		answers := func(server netip.AddrPort, sourcePort, attempts int) bool {
			const script = `for i in $(seq %d); do
				echo ping | nsenter --net=%s/jails/ka/netns socat - UDP:%s,sourceport=%d 2>&1 | grep -x ping && break
				sleep 0.1
			done`

			return shell(t, fmt.Sprintf(script, attempts, linux.RunDir, server, sourcePort)) == "ping"
		}

		for _, server := range []netip.AddrPort{resolver, service, outside} {
			if !answers(server, 4000, 20) {
				t.Fatalf("%s does not answer at all", server)
			}

			shell(t, reloadFirewall)
			answers(server, 4001, 1)
			must(t, d.ConfigureCluster(t.Context(), cluster, nil))

			if !answers(server, 4001, 20) {
				t.Errorf("%s does not answer a client that has kept its port", server)
			}
		}
	})
}
