package firewall

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
)

// Loaded reads the table inet keel from the kernel, and returns nil if the table does not exist. A rule that Render can
// produce is returned exactly as Render writes it. Any other rule is described in a form that Render never produces, so
// it is always reported as drift.
func Loaded() (Ruleset, error) {
	conn, err := nftables.New(nftables.AsLasting())
	if err != nil {
		return nil, err
	}
	defer func() { _ = conn.CloseLasting() }()

	tables, err := conn.ListTablesOfFamily(nftables.TableFamilyINet)
	i := slices.IndexFunc(tables, func(t *nftables.Table) bool { return t.Name == "keel" })
	if err != nil || i < 0 {
		return nil, err
	}

	table := tables[i]
	ruleset := Ruleset{}
	if table.Flags != 0 {
		ruleset = append(ruleset, "# the table has flags, such as dormant")
	}

	chains, err := conn.ListChainsOfTableFamily(table.Family)
	if err != nil {
		return nil, err
	}

	for _, chain := range chains {
		if chain.Table.Name != table.Name {
			continue
		}

		rules, err := conn.GetRules(table, chain)
		if err != nil {
			return nil, err
		}

		ruleset = append(ruleset, describeChain(chain))
		for _, rule := range rules {
			statement, err := describeRule(conn, rule)
			if err != nil {
				return nil, err
			}

			ruleset = append(ruleset, statement)
		}
	}

	return ruleset, nil
}

func describeChain(c *nftables.Chain) string {
	isInputFilter := c.Name == "input" && c.Type == nftables.ChainTypeFilter
	isBaseChain := c.Policy != nil && c.Hooknum != nil
	hooked := isBaseChain && *c.Hooknum == *nftables.ChainHookInput && *c.Priority == *nftables.ChainPriorityFilter

	switch {
	case !isInputFilter || !hooked:
		return fmt.Sprintf("# chain %s, with another name, type, hook or priority", c.Name)
	case *c.Policy != nftables.ChainPolicyDrop:
		return strings.Replace(inputChain, "drop", "accept", 1)
	}

	return inputChain
}

// describeRule converts a rule from the kernel back to nft syntax. It writes one token for each of the rule's low-level
// expressions, and then replaces the token sequences that Keel's rules compile to with their source. For example,
// "l4proto 6 @2,2,2 22 accept" becomes "tcp dport 22 accept".
func describeRule(conn *nftables.Conn, rule *nftables.Rule) (string, error) {
	var tokens []string
	previous := ""
	for _, e := range rule.Exprs {
		token := fmt.Sprintf("<%T>", e)
		switch e := e.(type) {
		case *expr.Meta:
			names := map[expr.MetaKey]string{
				expr.MetaKeyIIF:     "iif",
				expr.MetaKeyIIFNAME: "iifname",
				expr.MetaKeyL4PROTO: "l4proto",
				expr.MetaKeyNFPROTO: "nfproto",
			}

			token = cmp.Or(names[e.Key], token)
		case *expr.Ct:
			if e.Key == expr.CtKeySTATE {
				token = "ct state"
			}
		case *expr.Payload:
			token = fmt.Sprintf("@%d,%d,%d", e.Base, e.Offset, e.Len)
		case *expr.Bitwise:
			token = fmt.Sprintf("& %s ^ %s", describeValue(previous, e.Mask), describeValue(previous, e.Xor))
		case *expr.Cmp:
			operators := map[expr.CmpOp]string{expr.CmpOpEq: "", expr.CmpOpNeq: "!= "}
			if operator, ok := operators[e.Op]; ok {
				token = operator + describeValue(previous, e.Data)
			}
		case *expr.Lookup:
			ports, err := constantPorts(conn, rule.Table, e)
			if err != nil {
				return "", err
			}
			if ports != nil {
				token = portSet(ports)
			}
		case *expr.Verdict:
			verdicts := map[expr.VerdictKind]string{expr.VerdictAccept: "accept", expr.VerdictDrop: "drop"}
			token = cmp.Or(verdicts[e.Kind], token)
		}

		tokens = append(tokens, token)
		previous = token
	}

	sourceForms := strings.NewReplacer(
		"iif 1 ", `iif "lo" `,
		"ct state & 6 ^ 0 != 0x00000000 ", "ct state established,related ",
		"ct state & 1 ^ 0 != 0x00000000 ", "ct state invalid ",
		"l4proto 58 ", "meta l4proto ipv6-icmp ",
		"nfproto 2 l4proto 1 @2,0,1 8 ", "icmp type echo-request ",
		"nfproto 10 @1,8,16 & ffc0:: ^ :: fe80:: ", "ip6 saddr fe80::/10 ",
		"l4proto 6 @2,2,2 ", "tcp dport ",
		"l4proto 17 @2,2,2 ", "udp dport ",
	)

	return sourceForms.Replace(strings.Join(tokens, " ")), nil
}

// describeValue formats data, a raw constant in an nftables rule, as an interface name, a number or
// an address. The form depends on the length of data and on loaded, which names what the rule
// compares it with, such as "iifname".
func describeValue(loaded string, data []byte) string {
	switch {
	case loaded == "iifname":
		name, _, exact := strings.Cut(string(data), "\x00")
		if !exact {
			name += "*"
		}

		return strconv.Quote(name)
	case len(data) == 1:
		return fmt.Sprint(data[0])
	case len(data) == 2:
		return fmt.Sprint(binary.BigEndian.Uint16(data))
	case len(data) == 4 && (loaded == "iif" || loaded == "ct state"):
		return fmt.Sprint(binary.NativeEndian.Uint32(data))
	case len(data) == 16:
		return netip.AddrFrom16([16]byte(data)).String()
	}

	return fmt.Sprintf("%#x", data)
}

// constantPorts returns the ports that a set lookup matches, as in "tcp dport { 80, 443 }". It returns nil for any
// other kind of lookup, such as one that is negated, or that uses a named set or ranges.
func constantPorts(conn *nftables.Conn, table *nftables.Table, lookup *expr.Lookup) (ports []int, err error) {
	if lookup.Invert || lookup.IsDestRegSet {
		return nil, nil
	}

	set, err := conn.GetSetByName(table, lookup.SetName)
	if err != nil || !set.Anonymous || set.Interval {
		return nil, err
	}

	elements, err := conn.GetSetElements(set)
	for _, element := range elements {
		if len(element.Key) != 2 {
			return nil, nil
		}

		ports = append(ports, int(binary.BigEndian.Uint16(element.Key)))
	}

	return ports, err
}
