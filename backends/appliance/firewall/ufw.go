package firewall

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/tlspu/keel/backends/appliance/conf"
	"github.com/tlspu/keel/backends/appliance/observe"
	"github.com/tlspu/keel/core/drift"
)

// ClosedByUFW returns the ports, such as "80/tcp", that the ruleset opens to everyone but ufw blocks for all IPv4
// clients. These ports are unreachable, because a packet must pass both firewalls. If ufw opens a port to some clients
// only, the restriction is assumed to be intended and the port is not returned.
func (r Ruleset) ClosedByUFW(ctx context.Context, insp observe.Inspector) (closed []string, problem *drift.Unknown) {
	if installed, problem := insp.Exists("/usr/sbin/ufw"); !installed || !insp.Live {
		return nil, problem
	}

	listing := insp.Query(ctx, "iptables", "-w", "-S")
	if !listing.OK() {
		return nil, listing.Problem
	}

	rules := conf.Lines(listing.Text)
	if !slices.Contains(rules, "-N ufw-user-input") || !slices.Contains(rules, "-P INPUT DROP") {
		return nil, nil
	}

	for _, protocol := range []string{"tcp", "udp"} {
		for _, port := range r.Ports(protocol) {
			if !slices.ContainsFunc(rules, func(rule string) bool { return admits(rule, protocol, port) }) {
				closed = append(closed, fmt.Sprintf("%d/%s", port, protocol))
			}
		}
	}

	return closed, nil
}

// admits reports whether a line of iptables -S accepts some new connections to a port.
func admits(rule, protocol string, port int) bool {
	words := conf.Words(rule)

	option := func(name string) string {
		if i := slices.Index(words, name); i >= 0 && i+1 < len(words) {
			return words[i+1]
		}

		return ""
	}

	chain := option("-A")
	isInput := strings.HasSuffix(strings.ToLower(chain), "input")
	accepts := option("-j") == "ACCEPT" || option("-j") == "ufw-user-limit-accept"

	if !isInput || !accepts || cmp.Or(option("-p"), protocol) != protocol {
		return false
	}

	ports := cmp.Or(option("--dport"), option("--dports"))
	if ports == "" {
		return chain == "ufw-user-input" // ufw's own rules without a port are for loopback and replies
	}

	return slices.ContainsFunc(strings.Split(ports, ","), func(span string) bool {
		from, to, _ := strings.Cut(span, ":")
		return inRange(port, from, to)
	})
}

// inRange reports whether a port lies in a range, including both bounds. If the upper bound is empty, the port must
// equal the lower bound.
func inRange(port int, from, to string) bool {
	first, _ := strconv.Atoi(from) // the firewalls print numbers
	last, _ := strconv.Atoi(cmp.Or(to, from))

	return first <= port && port <= last
}
