package linux

import (
	"context"
	"fmt"
	"net/netip"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/google/nftables"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/driver/linux/firewall"
	"github.com/tlspu/keel/backends/jail/driver/linux/nft"
	"github.com/tlspu/keel/core/command"
)

// otherFirewalls describes the firewalls of a host besides Keel's own table. A packet must pass all of them, so Keel
// cannot overrule one that drops it. Whether one does is found by probes; this type only chooses the remedy.
type otherFirewalls struct {
	chains   []*nftables.Chain // those for IPv4
	iptables string            // the variant that has a FORWARD chain, or ""
	rules    string            // its output for -S
}

// readOtherFirewalls leaves out what it cannot read. The remedy is then less specific.
func readOtherFirewalls(ctx context.Context, run command.Runner) (o otherFirewalls) {
	if conn, err := nft.Connect(); err == nil {
		defer conn.CloseLasting() //nolint:errcheck // read-only

		for _, family := range []nftables.TableFamily{nftables.TableFamilyIPv4, nftables.TableFamilyINet} {
			chains, _ := conn.ListChainsOfTableFamily(family)
			o.chains = append(o.chains, chains...)
		}
	}

	var variants []string

	if tables, _ := os.ReadFile("/proc/net/ip_tables_names"); strings.Contains(string(tables), "filter") {
		variants = append(variants, "iptables-legacy")
	}

	if slices.ContainsFunc(o.chains, isOfIptables) {
		variants = append(variants, "iptables")
	}

	for _, variant := range variants {
		rules, err := run.Run(ctx, command.Cmd{Argv: []string{variant, "-w", "-S"}, Query: true})

		drops := strings.Contains(string(rules), "DROP") || strings.Contains(string(rules), "REJECT")
		if err == nil && drops {
			o.iptables = variant
			o.rules = string(rules)
		}
	}

	return o
}

// An otherFirewallsCache keeps each listing from running iptables. It is safe for concurrent use.
type otherFirewallsCache struct {
	mu     sync.Mutex
	probed time.Time
	last   *otherFirewalls
}

// get reads the firewalls once for each round of probes.
func (c *otherFirewallsCache) get(ctx context.Context, run command.Runner, probed time.Time) otherFirewalls {
	c.mu.Lock()
	defer c.mu.Unlock()

	if c.last == nil || probed.IsZero() || !probed.Equal(c.probed) || c.last.dockerChange() != "" {
		c.last = new(readOtherFirewalls(ctx, run))
		c.probed = probed
	}

	return *c.last
}

func isOfIptables(chain *nftables.Chain) bool {
	return chain.Table.Family == nftables.TableFamilyIPv4 && chain.Table.Name == "filter"
}

// hasUFW looks for the chains that are removed when ufw is disabled.
func (o otherFirewalls) hasUFW() bool { return strings.Contains(o.rules, "-N ufw-user-") }

func (o otherFirewalls) hasFirewalld() bool {
	return slices.ContainsFunc(o.chains, func(chain *nftables.Chain) bool { return chain.Table.Name == "firewalld" })
}

// effectOf says what users notice of the blocked paths, or returns "". A firewall that only keeps jails from the
// internet is taken as intended, and so is one that only keeps a lone jail from neighbours.
func effectOf(blocked firewall.Blocked, jails int) string {
	isOutboundBlocked, hasUplink := blocked[firewall.Outbound]
	needsNoNeighbour := jails == 1 && hasUplink && !isOutboundBlocked

	var effects []string

	if blocked[firewall.Inbound] {
		effects = append(effects, "from other machines to published ports (if it admits some clients, connect from one to end this warning)")
	}

	if blocked[firewall.BetweenJails] && !needsNoNeighbour {
		effects = append(effects, "between jails")
	}

	if blocked[firewall.ToRelay] {
		effects = append(effects, "from jails to the cluster's DNS and Services")
	}

	if len(effects) == 0 {
		return ""
	}

	if isOutboundBlocked {
		effects = append(effects, "from jails to other machines")
	}

	return "the host's firewall blocks connections " + strings.Join(effects, ", and ")
}

// remedy returns how to open the blocked paths, also after a reboot.
func (o otherFirewalls) remedy(blocked firewall.Blocked, own firewall.Config) string {
	blocksForwarding := blocked[firewall.Inbound] || blocked[firewall.BetweenJails] || blocked[firewall.Outbound]

	var ufw, iptables, nftRules []string

	hook := *nftables.ChainHookInput

	if blocked[firewall.ToRelay] {
		ufw = []string{fmt.Sprint("ufw allow in on keel+ to any port ", driver.RelayPort)}
		nftRules = []string{fmt.Sprintf(`iifname "keel*" meta l4proto { tcp, udp } th dport %d accept`, driver.RelayPort)}

		for _, protocol := range []string{"tcp", "udp"} {
			rule := fmt.Sprintf(" -I INPUT -i keel+ -p %s --dport %d -j ACCEPT", protocol, driver.RelayPort)
			iptables = append(iptables, o.iptables+rule)
		}
	}

	if blocksForwarding {
		hook = *nftables.ChainHookForward
		ufw = append(ufw, "ufw route allow in on keel+")
		nftRules = []string{`iifname "keel*" accept`}
		iptables = append(iptables, o.iptables+" -I FORWARD -i keel+ -j ACCEPT")
	}

	// If clients get in already, the operator's restrictions on them must stay.
	isInboundBlocked, wasProbed := blocked[firewall.Inbound]
	purpose := ""

	if blocksForwarding && (isInboundBlocked || !wasProbed || own.Cluster.IsValid()) {
		purpose = "to allow them, which opens all published ports to everyone, "
		ufw = append(ufw, "ufw route allow out on keel+")
		nftRules = append(nftRules, `oifname "keel*" accept`)
		iptables = append(iptables, o.iptables+" -I FORWARD -o keel+ -j ACCEPT")
	}

	// Any of several firewalls may be the one that blocks.
	var remedies []string

	if o.hasFirewalld() {
		remedies = append(remedies, "run "+firewalldRemedy(own.Bridges, own.Cluster))
	}

	chains := o.handwrittenChains(hook)
	isDockers := strings.Contains(o.rules, "-N DOCKER-USER") && len(remedies)+len(chains) > 0

	switch {
	case o.hasUFW():
		remedies = append(remedies, "run "+strings.Join(ufw, "; "))
	case o.iptables != "" && !isDockers:
		remedies = append(remedies, "run "+strings.Join(iptables, "; ")+" # and add the same to the rules that the host loads at boot")
	}

	if len(chains) > 0 {
		remedies = append(remedies, fmt.Sprintf("insert %s at the top of the nftables chain %s, also in the file that it is loaded from at boot",
			strings.Join(nftRules, " and "), strings.Join(chains, " or ")))
	}

	if len(remedies) == 0 {
		return "let it accept the packets from and to the interfaces keel*"
	}

	return purpose + strings.Join(remedies, " # if that does not help, ")
}

// firewalldRemedy trusts the bridges, as Docker's zone does, and the jails of other nodes.
func firewalldRemedy(bridges []string, cluster netip.Prefix) string {
	const trust = "firewall-cmd --permanent --zone=trusted "

	if len(bridges) == 0 {
		bridges = []string{apijail.DefaultBridge}
	}

	commands := []string{trust + "--add-interface=" + strings.Join(bridges, " --add-interface=")}
	if cluster.IsValid() {
		commands = append(commands, trust+"--add-source="+cluster.String())
	}

	return strings.Join(append(commands, "firewall-cmd --reload"), "; ")
}

// handwrittenChains returns the base chains of a hook that no known program manages, such as "inet filter forward".
func (o otherFirewalls) handwrittenChains(hook nftables.ChainHook) (names []string) {
	families := map[nftables.TableFamily]string{nftables.TableFamilyIPv4: "ip", nftables.TableFamilyINet: "inet"}

	for _, chain := range o.chains {
		isManaged := slices.Contains([]string{firewall.TableName, "firewalld", "mangle", "nat"}, chain.Table.Name) ||
			(isOfIptables(chain) && o.iptables != "")

		if chain.Hooknum != nil && *chain.Hooknum == hook && !isManaged {
			names = append(names, families[chain.Table.Family]+" "+chain.Table.Name+" "+chain.Name)
		}
	}

	return names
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

// noDockerExemption undoes the dockerExemption.
const noDockerExemption = `*filter
-D FORWARD -i keel+ -j KEEL-FORWARD
-D FORWARD -o keel+ -j ACCEPT
COMMIT
`

// dockerChange returns the input for iptables-restore that adds or removes the dockerExemption, or "". Once ufw is
// enabled, the policy is the operator's own, and the exemption would admit the clients that ufw is meant to refuse.
func (o otherFirewalls) dockerChange() string {
	isExempt := strings.Contains(o.rules, "-A FORWARD -i keel+ -j KEEL-FORWARD\n-A FORWARD -o keel+ -j ACCEPT\n")

	switch {
	case isExempt && o.hasUFW():
		return noDockerExemption
	case o.needsDockerExemption():
		return dockerExemption
	default:
		return ""
	}
}

// needsDockerExemption reports whether Docker has set the policy to drop, and nobody has written rules for jails.
func (o otherFirewalls) needsDockerExemption() bool {
	for rule := range strings.Lines(o.rules) {
		isForwarding := !strings.HasPrefix(rule, "-A INPUT ") && !strings.HasPrefix(rule, "-A OUTPUT ")
		namesBridge := strings.Contains(rule, " -i "+bridgePrefix) || strings.Contains(rule, " -o "+bridgePrefix)

		if isForwarding && namesBridge {
			return false
		}
	}

	return strings.Contains(o.rules, "-P FORWARD DROP") && strings.Contains(o.rules, "-N DOCKER-USER") && !o.hasUFW()
}

// passDocker adds or removes the dockerExemption. Any other firewall is left to its operator.
func (n network) passDocker(ctx context.Context) (err error) {
	defer wrap(&err, "exempt the jails from", "Docker's firewall")

	others := readOtherFirewalls(ctx, n.run)
	if others.dockerChange() == "" {
		return nil
	}

	_, err = n.run.Run(ctx, command.Cmd{
		Argv:  []string{others.iptables + "-restore", "-w", "--noflush"},
		Stdin: []byte(others.dockerChange()),
	})

	return err
}
