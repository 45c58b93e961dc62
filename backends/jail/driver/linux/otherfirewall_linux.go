package linux

import (
	"context"
	"fmt"
	"net/netip"
	"os"
	"regexp"
	"slices"
	"strconv"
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

// newFirewall returns Keel's own, whose probes also try the clients that the others name.
func newFirewall(runDir string, run command.Runner) *firewall.Firewall {
	own := firewall.New(runDir)

	own.NamedClients = func(ctx context.Context) []netip.Addr {
		ruleset, _ := run.Run(ctx, command.Cmd{Argv: []string{"nft", "list", "ruleset"}, Query: true}) // it need not be installed

		return clientsIn(readOtherFirewalls(ctx, run).rules + string(ruleset))
	}

	return own
}

var (
	addressInRule = regexp.MustCompile(`(\d+\.\d+\.\d+\.\d+)(/\d+)?`)
	banningRule   = regexp.MustCompile(`(?im)^[^!\n]* (drop|reject)\b.*`)
)

// clientsIn returns an address of each of the first networks that rules name, other than to ban them. They are only
// worth a probe, so it need not understand the rules.
func clientsIn(rules string) (clients []netip.Addr) {
	const maxMatches = 1000

	for _, match := range addressInRule.FindAllStringSubmatch(banningRule.ReplaceAllString(rules, ""), maxMatches) {
		address, _ := netip.ParseAddr(match[1]) // an invalid one is not unicast
		if match[2] != "" && match[2] != "/32" {
			address = address.Next()
		}

		if address.IsGlobalUnicast() && !slices.Contains(clients, address) {
			clients = append(clients, address)
		}
	}

	return clients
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
func effectOf(found firewall.Findings, jails int) string {
	blocked := found.Blocked
	isOutboundBlocked, hasUplink := blocked[firewall.Outbound]
	needsNoNeighbour := jails == 1 && hasUplink && !isOutboundBlocked

	var effects, closed []string

	for _, port := range found.Closed {
		closed = append(closed, strconv.Itoa(port.HostPort))
	}

	if len(closed) > 0 {
		effects = append(effects, "from other machines to port "+strings.Join(closed, ", ")+
			" (if that is intended, publish on 127.0.0.1, or connect once from a client that it admits)")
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

// An opening is a rule that admits packets, in the syntax of each firewall.
type opening struct {
	hook     nftables.ChainHook
	ufw      string
	iptables string
	nft      string
}

// openingsFor returns the rules that cure the findings, and the ports that they open to everyone, or "". Where clients
// get in already, the operator's restrictions on them stay.
func openingsFor(found firewall.Findings, inCluster bool) (all []opening, exposed string) {
	input := *nftables.ChainHookInput
	forward := *nftables.ChainHookForward

	fromJails := opening{forward, "route allow in on keel+", "FORWARD -i keel+", `iifname "keel*"`}
	toJails := opening{forward, "route allow out on keel+", "FORWARD -o keel+", `oifname "keel*"`}
	toHost := opening{input, "allow in on keel+", "INPUT -i keel+", `iifname "keel*"`}

	if found.Blocked[firewall.ToRelay] {
		all = append(all, toHost.onlyTo("tcp", driver.RelayPort), toHost.onlyTo("udp", driver.RelayPort))
	}

	isInboundBlocked, wasProbed := found.Blocked[firewall.Inbound]
	blocksJails := found.Blocked[firewall.BetweenJails]

	if isInboundBlocked || (blocksJails && (!wasProbed || inCluster)) {
		return append(all, fromJails, toJails), "all published ports"
	}

	if blocksJails {
		all = append(all, fromJails)
	}

	// A firewall sees the port of the jail.
	for _, port := range found.Closed {
		all = append(all, toJails.onlyTo("tcp", port.ContainerPort))
		exposed = "those ports of any jail that publishes them"
	}

	return slices.Compact(all), exposed
}

func (o opening) onlyTo(protocol string, port int) opening {
	o.ufw += fmt.Sprintf(" to any port %d proto %s", port, protocol)
	o.iptables += fmt.Sprintf(" -p %s --dport %d", protocol, port)
	o.nft += fmt.Sprintf(" %s dport %d", protocol, port)

	return o
}

// ufwDenial matches what ufw makes of an operator's deny or reject.
var ufwDenial = regexp.MustCompile(`-A ufw-user-(input|forward) .*-j (DROP|REJECT)`)

// ufwCommand puts a rule before those that may deny the same packets, because the first match wins.
func (o otherFirewalls) ufwCommand(rule string) string {
	with := func(verb string) string { return "ufw " + strings.Replace(rule, "allow", verb, 1) }

	switch {
	case !ufwDenial.MatchString(o.rules):
		return with("allow")
	case strings.Contains(o.rules, " keel+ "):
		// ufw prepends no rule for the same packets as an existing one. The first command overwrites that.
		return with("allow") + "; " + with("delete allow") + "; " + with("prepend allow")
	default:
		return with("prepend allow")
	}
}

// remedy returns how to open the blocked paths, also after a reboot. The findings must have an effect.
func (o otherFirewalls) remedy(found firewall.Findings, own firewall.Config) string {
	openings, exposed := openingsFor(found, own.Cluster.IsValid())
	hook := openings[len(openings)-1].hook // it names one chain at a time

	var ufw, iptables, nftRules []string

	for _, rule := range openings {
		ufw = append(ufw, o.ufwCommand(rule.ufw))
		iptables = append(iptables, o.iptables+" -I "+rule.iptables+" -j ACCEPT")

		if rule.hook == hook {
			nftRules = append(nftRules, rule.nft+" accept")
		}
	}

	purpose := ""
	if exposed != "" {
		purpose = "to allow them, which opens " + exposed + " to everyone, "
	}

	// Any of several firewalls may be the one that blocks.
	var remedies []string

	if o.hasFirewalld() {
		remedies = append(remedies, "run "+firewalldRemedy(own.Bridges, own.Cluster))
	}

	chains := o.handwrittenChains(hook)
	isDockers := strings.Contains(o.rules, "-N DOCKER-USER") && len(remedies)+len(chains) > 0

	switch {
	case o.hasUFW() && ufwDenial.MatchString(o.rules):
		remedies = append(remedies, "run "+strings.Join(ufw, "; ")+" # this overrides your deny rules for these packets")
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
	switch {
	case o.hasDockerExemption() && o.hasUFW():
		return noDockerExemption
	case o.needsDockerExemption():
		return dockerExemption
	default:
		return ""
	}
}

func (o otherFirewalls) hasDockerExemption() bool {
	return strings.Contains(o.rules, "-A FORWARD -i keel+ -j KEEL-FORWARD\n-A FORWARD -o keel+ -j ACCEPT\n")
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

	return others.change(ctx, n.run, others.dockerChange())
}

// change takes the input for iptables-restore.
func (o otherFirewalls) change(ctx context.Context, run command.Runner, input string) error {
	_, err := run.Run(ctx, command.Cmd{Argv: []string{o.iptables + "-restore", "-w", "--noflush"}, Stdin: []byte(input)})

	return err
}
