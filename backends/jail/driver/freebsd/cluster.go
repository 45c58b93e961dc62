package freebsd

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/driver"
)

const netstatPath = "/usr/bin/netstat"

// configureCluster marks its routes with the flag PROTO1, so that no others are removed.
func (n network) configureCluster(ctx context.Context, c driver.Cluster, addresses []netip.Prefix) error {
	table, err := n.query(ctx, netstatPath, "-rnW", "-f", "inet")
	if err != nil {
		return err
	}

	commands, err := clusterCommands(c, addresses, table)
	for _, argv := range commands {
		_, failed := n.do(ctx, argv...)
		if err == nil {
			err = failed // the other nodes still get their routes
		}
	}

	return errors.Join(err, n.configureFrontends(ctx, c))
}

// clusterCommands returns the commands that are safe to run, even with an error.
func clusterCommands(c driver.Cluster, addresses []netip.Prefix, table string) (commands [][]string, err error) {
	if c.Mesh != nil {
		err = driver.ErrNoTunnel
	}

	add, remove := c.AliasChanges(addresses)
	for _, alias := range remove {
		commands = append(commands, []string{
			ifconfigPath, apijail.DefaultBridge, "inet", alias.Addr().String(), "-alias",
		})
	}

	for _, alias := range add {
		commands = append(commands, []string{ifconfigPath, apijail.DefaultBridge, "inet", alias.String(), "alias"})
	}

	missing := maps.Clone(c.Routes)
	for line := range strings.Lines(table) {
		f := strings.Fields(line) // destination, gateway, flags
		if len(f) < 3 {
			continue
		}

		subnet, _ := netip.ParsePrefix(f[0])
		if c.Routes[subnet].String() == f[1] {
			delete(missing, subnet)
		} else if c.Jails.Contains(subnet.Addr()) && strings.Contains(f[2], "1") {
			commands = append(commands, []string{routePath, "-n", "delete", "-net", f[0], f[1]})
		} else if c.Routes[subnet].IsValid() {
			// route add does not fail here: it appends a second path (NLM_F_APPEND in route_netlink.c).
			err = fmt.Errorf("another route leads to %s via %s: remove it with route delete -net %[1]s %[2]s",
				subnet, f[1])
			delete(missing, subnet)
		}
	}

	for _, subnet := range slices.SortedFunc(maps.Keys(missing), netip.Prefix.Compare) {
		commands = append(commands, []string{
			routePath,
			"-n",
			"add",
			"-proto1",
			"-net",
			subnet.String(),
			missing[subnet].String(),
		})
	}

	return commands, err
}
