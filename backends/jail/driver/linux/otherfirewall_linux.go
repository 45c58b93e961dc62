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

	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/driver/linux/firewall"
	"github.com/tlspu/keel/backends/jail/driver/linux/nft"
	"github.com/tlspu/keel/core/command"
)

// A hook is a netfilter hook that the packets of jails pass.
//
// A packet must pass every table, so Keel's rules cannot overrule another firewall that drops it, as those
// of Docker and ufw do. A firewall whose rules for a hook name a bridge of Keel was written with the jails
// in mind, and is not reported.
type hook struct {
	number nftables.ChainHook
	name   string // of its chain in iptables
	effect string

	others []string // words in the names of chains that its packets do not pass

	ufwRemedy      string
	iptablesRemedy string
	nftablesRules  string
}

func forwardHook() hook {
	return hook{
		number: *nftables.ChainHookForward,
		name:   "FORWARD",
		others: []string{"INPUT", "OUTPUT"},
		effect: "drops forwarded packets, so other machines reach no published port and no jail reaches them",

		ufwRemedy:      "ufw route allow in on keel+; ufw route allow out on keel+",
		iptablesRemedy: "iptables -I FORWARD -i keel+ -j ACCEPT; iptables -I FORWARD -o keel+ -j ACCEPT",
		nftablesRules:  `the rules iifname "keel*" accept and oifname "keel*" accept`,
	}
}

// inputHook leads to the resolver and the relay of a node.
func inputHook() hook {
	admit := func(protocol string) string {
		return fmt.Sprintf("iptables -I INPUT -i keel+ -p %s --dport %d -j ACCEPT", protocol, driver.RelayPort)
	}

	return hook{
		number: *nftables.ChainHookInput,
		name:   "INPUT",
		others: []string{"FORWARD", "OUTPUT", "DOCKER"},
		effect: "drops incoming packets, so the jail reaches neither DNS nor the relay of Services",

		ufwRemedy:      fmt.Sprintf("ufw allow in on keel+ to any port %d", driver.RelayPort),
		iptablesRemedy: admit("tcp") + "; " + admit("udp"),
		nftablesRules:  fmt.Sprintf(`the rule iifname "keel*" meta l4proto { tcp, udp } th dport %d accept`, driver.RelayPort),
	}
}

// A foreignFirewall is another firewall that drops the packets of jails. The zero value is none.
type foreignFirewall struct {
	explanation    string // with a remedy that outlasts a reboot
	dropsForwarded bool

	iptables  string // the variant that manages it, if any
	isDockers bool   // no operator has asked for it
}

func (n network) otherFirewall(ctx context.Context, own firewall.Config) foreignFirewall {
	legacy := n.legacyRules(ctx)

	found := forwardHook().foreignFirewall(legacy)
	found.dropsForwarded = found.explanation != ""

	if found.dropsForwarded || !own.Services.IsValid() {
		return found
	}

	return inputHook().foreignFirewall(legacy)
}

func (h hook) foreignFirewall(legacyRules string) foreignFirewall {
	chain, neighbours, _ := h.droppingChain() // the listing reports that nftables cannot be read

	switch {
	case chain != nil:
		return h.describeChain(chain, neighbours)
	case h.legacyTableDrops(legacyRules):
		return h.describePolicy("iptables-legacy", legacyRules)
	default:
		return foreignFirewall{}
	}
}

// describePolicy takes a variant of iptables, and a text with the names of its chains.
func (h hook) describePolicy(program, chains string) foreignFirewall {
	remedy := strings.ReplaceAll(h.iptablesRemedy, "iptables", program) +
		", and add the same to the rules that the host loads at boot"

	isUFW := strings.Contains(chains, "ufw-user-") // its other chains stay when it is disabled
	if isUFW {
		remedy = h.ufwRemedy
	}

	return foreignFirewall{
		explanation: fmt.Sprintf("the policy of the host's %s chain %s: run %s", h.name, h.effect, remedy),
		iptables:    program,
		isDockers:   !isUFW && h.name == "FORWARD" && strings.Contains(chains, "DOCKER-USER"),
	}
}

func (h hook) describeChain(chain *nftables.Chain, neighbours []*nftables.Chain) foreignFirewall {
	family := "ip"
	if chain.Table.Family == nftables.TableFamilyINet {
		family = "inet"
	}

	name := fmt.Sprintf("%s %s %s", family, chain.Table.Name, chain.Name)
	if name != "ip filter "+h.name {
		return foreignFirewall{explanation: fmt.Sprintf(
			"the policy of the host's nftables chain %s %s: add %s to it, and to the file that it is loaded from at boot",
			name, h.effect, h.nftablesRules)}
	}

	var names []string
	for _, neighbour := range neighbours {
		names = append(names, neighbour.Name)
	}

	return h.describePolicy("iptables", strings.Join(names, " "))
}

// dockerExemption exempts the jails from the policy that Docker sets. It comes after all other rules, so those of
// the operator still apply, and it opens no way to Docker's containers. Keel's own table protects the jails.
const dockerExemption = `*filter
:KEEL-FORWARD - [0:0]
-A KEEL-FORWARD -o docker0 -j RETURN
-A KEEL-FORWARD -o br-+ -j RETURN
-A KEEL-FORWARD -j ACCEPT
-A FORWARD -i keel+ -j KEEL-FORWARD
-A FORWARD -o keel+ -j ACCEPT
COMMIT
`

// passDocker adds the dockerExemption if it is needed. Any other firewall is left to its operator.
func (n network) passDocker(ctx context.Context) (err error) {
	defer wrap(&err, "exempt the jails from", "Docker's firewall")

	other := forwardHook().foreignFirewall(n.legacyRules(ctx))
	if !other.isDockers {
		return nil
	}

	// The rules must not pile up if they are there, and could not be decoded.
	rules, err := n.run.Run(ctx, command.Cmd{Argv: []string{other.iptables, "-w", "-S", "FORWARD"}, Query: true})
	if err != nil || bytes.Contains(rules, []byte("KEEL-FORWARD")) {
		return err
	}

	_, err = n.run.Run(ctx, command.Cmd{
		Argv:  []string{other.iptables + "-restore", "-w", "--noflush"},
		Stdin: []byte(dockerExemption),
	})

	return err
}

// droppingChain returns a chain that drops the hook's IPv4 packets by default, or nil, and those of its family.
func (h hook) droppingChain() (dropping *nftables.Chain, neighbours []*nftables.Chain, err error) {
	conn, err := nft.Connect()
	if err != nil {
		return nil, nil, err
	}
	defer conn.CloseLasting() //nolint:errcheck // read-only

	for _, family := range []nftables.TableFamily{nftables.TableFamilyIPv4, nftables.TableFamilyINet} {
		chains, err := conn.ListChainsOfTableFamily(family)
		if err != nil {
			return nil, nil, err
		}

		chains = slices.DeleteFunc(chains, h.bypasses)

		for _, chain := range chains {
			drops := chain.Policy != nil && *chain.Policy == nftables.ChainPolicyDrop

			if drops && !mentionsJails(conn.Conn, chain.Table, chains) {
				return chain, chains, nil
			}
		}
	}

	return nil, nil, nil
}

// bypasses reports whether a chain is for the packets of another hook.
func (h hook) bypasses(chain *nftables.Chain) bool {
	if chain.Hooknum != nil {
		return *chain.Hooknum != h.number
	}

	return h.namesOther(chain.Name)
}

// namesOther recognizes a chain of another hook by its name, such as ufw-user-forward. Following the jumps
// instead would need every rule to be decoded.
func (h hook) namesOther(chain string) bool {
	name := strings.ToUpper(chain)

	return slices.ContainsFunc(h.others, func(word string) bool { return strings.Contains(name, word) })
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

// legacyRules returns the filter table of the iptables that came before nftables, or "".
func (n network) legacyRules(ctx context.Context) string {
	tables, _ := os.ReadFile("/proc/net/ip_tables_names") // missing without the module
	if !slices.Contains(strings.Fields(string(tables)), "filter") {
		return ""
	}

	rules, _ := n.run.Run(ctx, command.Cmd{Argv: []string{"iptables-legacy-save", "-t", "filter"}, Query: true})

	return string(rules)
}

// legacyTableDrops is droppingChain for the output of iptables-save.
func (h hook) legacyTableDrops(rules string) bool {
	for line := range strings.Lines(rules) {
		chain, rule, _ := strings.Cut(strings.TrimPrefix(line, "-A "), " ")

		namesBridge := strings.Contains(rule, "-i "+bridgePrefix) || strings.Contains(rule, "-o "+bridgePrefix)
		if namesBridge && !h.namesOther(chain) {
			return false
		}
	}

	return strings.Contains(rules, ":"+h.name+" DROP")
}
