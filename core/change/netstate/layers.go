package netstate

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/lazy/regexp"
)

// Sysctls is an extended regular expression that matches the sysctls that decide whether a host can be reached.
const Sysctls = `net[./]ipv[46][./](conf[./]|ip_default_ttl)`

var (
	nftTable      = regexp.MustCompile(`(?ms)^table (\S+ \S+) \{.*?^\}\n`)
	iptablesTable = regexp.MustCompile(`(?ms)^\*(\w+)\n.*?^COMMIT\n`)
	builtInChain  = regexp.MustCompile(`(?m)^:(\w+) (ACCEPT|DROP)`)
	counters      = regexp.MustCompile(`(?m) \[\d+:\d+\]$`)
	// iptablesChain matches a chain name in upper case, such as INPUT. That distinguishes a table of iptables-nft from
	// a native nftables table with the same name.
	iptablesChain = regexp.MustCompile(`chain [A-Z]`)
	// guardedTable matches the tables that another program maintains, such as firewalld. A snapshot omits them.
	guardedTable = regexp.MustCompile(`^table \S+ (keel|firewalld)|flags owner`)

	// dynamic matches the devices of containers and virtual machines, and the routes that the kernel or a routing
	// daemon creates. A snapshot omits them.
	dynamic = regexp.MustCompile(`\b(veth|docker|br-[0-9a-f]{12}|podman|cni|cali|flannel|lxc|vnet|keel)` +
		`|proto (kernel|ra|bird|bgp|ospf|zebra)\b`)
	// routeStatus matches the words that ip prints about a route, but does not accept as input.
	routeStatus = regexp.MustCompile(` (linkdown|dead|(rt_)?offload|(expires|nhid|error) \S+)|\\`)
)

func firewallLayers() []layer {
	return []layer{
		{"nftables", "nft --stateless list ruleset", parseNFTables, "nft -f /dev/stdin"},
		{"ip", "iptables-save", parseIPTables, "iptables-restore --wait"},
		{"ip6", "ip6tables-save", parseIPTables, "ip6tables-restore --wait"},
	}
}

func networkLayers() []layer {
	return []layer{
		{"links", "ip -json link", parseLinks, "ip -batch -"},
		{"sysctls", "sysctl -a -r ^" + Sysctls, parseSysctls, "sysctl -q -e -p -"},
		{"addresses", "ip -json address", parseAddresses, "ip -batch -"},
		{"rules", "ip -4 rule", parseRules, "ip -4 -batch -"},
		{"rules6", "ip -6 rule", parseRules, "ip -6 -batch -"},
		{"routes", "ip -4 -oneline route show table all", parseRoutes, "ip -4 -batch -"},
		{"routes6", "ip -6 -oneline route show table all", parseRoutes, "ip -6 -batch -"},
	}
}

// readFirewall returns the kernel's firewall tables, grouped by the tool that manages them:
// nftables or iptables.
func readFirewall(ctx context.Context, run command.Runner) (map[string]settings, error) {
	all, err := readAll(ctx, run, firewallLayers())

	// nft also lists the tables of iptables, but cannot load them again, so keep those only under
	// iptables.
	for key, table := range all["nftables"] {
		family, name, _ := strings.Cut(key, " ")

		if _, isListed := all[family][name]; isListed && iptablesChain.MatchString(table.Add) {
			delete(all["nftables"], key)
		} else {
			delete(all[family], name)
		}
	}

	return all, err
}

func parseNFTables(output string) (settings, error) {
	tables := settings{}

	for _, match := range nftTable.FindAllStringSubmatch(output, -1) {
		if !guardedTable.MatchString(match[0]) {
			tables[match[1]] = setting{Add: match[0], Remove: "delete table " + match[1] + "\n"}
		}
	}

	return tables, nil
}

func parseIPTables(output string) (settings, error) {
	tables := settings{}

	for _, match := range iptablesTable.FindAllStringSubmatch(counters.ReplaceAllString(output, ""), -1) {
		empty := "*" + match[1] + "\n"
		for _, chain := range builtInChain.FindAllStringSubmatch(match[0], -1) {
			empty += ":" + chain[1] + " ACCEPT\n"
		}

		tables[match[1]] = setting{Add: match[0], Remove: empty + "COMMIT\n"}
	}

	return tables, nil
}

// A link is a network device in the JSON output of ip(8).
type link struct {
	Name      string `json:"ifname"`
	Flags     []string
	MTU       int
	Master    string
	Addresses []struct {
		Local     string
		Peer      string `json:"address"`
		Prefixlen int
		Scope     string
		Dynamic   bool
		Lifetime  uint32 `json:"valid_life_time"` // in seconds
	} `json:"addr_info"`
}

func decodeLinks(output string) (links []link, err error) {
	err = json.Unmarshal([]byte(output), &links)
	return slices.DeleteFunc(links, func(l link) bool { return dynamic.MatchString(l.Name) }), err
}

func parseLinks(output string) (settings, error) {
	links, err := decodeLinks(output)
	found := settings{}

	for _, l := range links {
		master := "nomaster"
		if l.Master != "" {
			master = "master " + l.Master
		}

		if slices.Contains(l.Flags, "UP") {
			line := fmt.Sprintf("link set dev %s mtu %d %s\nlink set dev %[1]s up", l.Name, l.MTU, master)
			found[line] = setting{Add: line}
		}
	}

	return found, err
}

func parseAddresses(output string) (settings, error) {
	links, err := decodeLinks(output)
	found := settings{}

	for _, l := range links {
		for _, a := range l.Addresses {
			if a.Peer != "" {
				a.Local += " peer " + a.Peer
			}

			key := fmt.Sprintf("%s/%d dev %s", a.Local, a.Prefixlen, l.Name)

			switch {
			case a.Scope != "global":
			case a.Dynamic: // no Remove, so that a restore keeps a newer lease
				found[key] = setting{Add: fmt.Sprintf("address replace %s valid_lft %d preferred_lft %[2]d", key, a.Lifetime)}
			default:
				found[key] = setting{Add: "address replace " + key, Remove: "address delete " + key}
			}
		}
	}

	return found, err
}

// staticLines returns the lines of a command's output, except those that match the pattern for dynamic settings. In the
// result, words are separated by single spaces.
func staticLines(output string) (lines []string) {
	for line := range strings.Lines(output) {
		if !dynamic.MatchString(line) {
			lines = append(lines, strings.Join(strings.Fields(line), " "))
		}
	}

	return lines
}

func parseSysctls(output string) (settings, error) {
	found := settings{}
	for _, line := range staticLines(output) {
		found[line] = setting{Add: line}
	}

	return found, nil
}

func parseRoutes(output string) (settings, error) {
	found := settings{}

	for _, route := range staticLines(routeStatus.ReplaceAllString(output, "")) {
		key := "direct " + route
		if strings.Contains(route, " via ") {
			key = "indirect " + route // sorts after "direct", so the route to the gateway is added first
		}

		found[key] = setting{Add: "route replace " + route, Remove: "route delete " + route}
	}

	return found, nil
}

func parseRules(output string) (settings, error) {
	found := settings{}

	for _, line := range staticLines(output) {
		rule := "priority " + strings.Replace(line, ":", "", 1)
		found[rule] = setting{Add: "rule add " + rule, Remove: "rule delete " + rule}
	}

	return found, nil
}
