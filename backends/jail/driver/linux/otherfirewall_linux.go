package linux

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"

	"github.com/tlspu/keel/core/command"
)

// A packet must pass every table, so Keel's rules cannot overrule another firewall that drops what the
// host forwards, as those of Docker and ufw do. A firewall with a rule that names a bridge of Keel was
// written with the jails in mind, and is not reported.
const (
	blockedTraffic = "drops forwarded packets, so other machines reach no published port and the jail reaches none of them"
	iptablesRemedy = "run iptables -I FORWARD -i keel+ -j ACCEPT; iptables -I FORWARD -o keel+ -j ACCEPT"
)

// otherFirewall explains how another firewall blocks the jails. It returns "" if none is known to.
func (n network) otherFirewall(ctx context.Context) string {
	if chain := droppingChain(); chain != nil {
		return describeChain(chain)
	}

	if n.legacyTableDrops(ctx) {
		remedy := strings.ReplaceAll(iptablesRemedy, "iptables", "iptables-legacy")

		return fmt.Sprintf("the policy of the host's FORWARD chain %s: %s", blockedTraffic, remedy)
	}

	return ""
}

func describeChain(chain *nftables.Chain) string {
	family := "ip"
	if chain.Table.Family == nftables.TableFamilyINet {
		family = "inet"
	}

	name := fmt.Sprintf("%s %s %s", family, chain.Table.Name, chain.Name)
	if name == "ip filter FORWARD" {
		return fmt.Sprintf("the policy of the host's FORWARD chain %s: %s", blockedTraffic, iptablesRemedy)
	}

	return fmt.Sprintf(`the policy of the host's nftables chain %s %s: add the rules iifname "keel*" accept and `+
		`oifname "keel*" accept to it`, name, blockedTraffic)
}

// droppingChain returns a chain that drops forwarded IPv4 packets by default, or nil.
func droppingChain() *nftables.Chain {
	conn, err := connect()
	if err != nil {
		return nil // the listing reports that nftables cannot be read
	}
	defer conn.CloseLasting() //nolint:errcheck // read-only

	for _, family := range []nftables.TableFamily{nftables.TableFamilyIPv4, nftables.TableFamilyINet} {
		chains, _ := conn.ListChainsOfTableFamily(family)

		for _, chain := range chains {
			forwards := chain.Hooknum != nil && *chain.Hooknum == *nftables.ChainHookForward
			drops := chain.Policy != nil && *chain.Policy == nftables.ChainPolicyDrop

			if forwards && drops && !mentionsJails(conn, chain.Table, chains) {
				return chain
			}
		}
	}

	return nil
}

// mentionsJails reports whether a rule of a table compares something with the name of a bridge.
func mentionsJails(conn *nftables.Conn, table *nftables.Table, chains []*nftables.Chain) bool {
	namesBridge := func(e expr.Any) bool {
		comparison, ok := e.(*expr.Cmp)

		return ok && bytes.HasPrefix(comparison.Data, []byte(bridgePrefix))
	}

	for _, chain := range chains {
		if chain.Table.Name != table.Name {
			continue
		}

		rules, _ := conn.GetRules(table, chain) // the library cannot decode every rule of other programs
		for _, rule := range rules {
			if slices.ContainsFunc(rule.Exprs, namesBridge) {
				return true
			}
		}
	}

	return false
}

// legacyTableDrops is droppingChain for the iptables that came before nftables.
func (n network) legacyTableDrops(ctx context.Context) bool {
	tables, _ := os.ReadFile("/proc/net/ip_tables_names") // missing without the module
	if !slices.Contains(strings.Fields(string(tables)), "filter") {
		return false
	}

	rules, _ := n.run.Run(ctx, command.Cmd{Argv: []string{"iptables-legacy-save", "-t", "filter"}, Query: true})

	return bytes.Contains(rules, []byte(":FORWARD DROP")) && !bytes.Contains(rules, []byte(" "+bridgePrefix))
}
