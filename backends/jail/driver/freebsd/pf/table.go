package pf

import (
	"crypto/sha256"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
)

// A table is a set of addresses, as in pf: the longest prefix that matches decides.
type table map[netip.Prefix]bool

func (t table) set(member bool, prefixes ...netip.Prefix) table {
	for _, prefix := range prefixes {
		if prefix.IsValid() {
			t[prefix.Masked()] = member
		}
	}

	return t
}

func (t table) setHosts(member bool, addresses ...netip.Addr) table {
	for _, address := range addresses {
		t.set(member, netip.PrefixFrom(address, address.BitLen()))
	}

	return t
}

func (t table) contains(address netip.Addr) bool {
	for bits := address.BitLen(); bits >= 0; bits-- {
		if member, exists := t[netip.PrefixFrom(address, bits).Masked()]; exists {
			return member
		}
	}

	return false
}

// define returns how rules refer to the table, and its line of pf.conf(5). It is constant and named after its content,
// so the list of tables shows whether any has changed.
func (t table) define() (reference, definition string) {
	var entries []string

	for _, prefix := range slices.SortedFunc(maps.Keys(t), netip.Prefix.Compare) {
		if t[prefix] {
			entries = append(entries, prefix.String())
		} else {
			entries = append(entries, "!"+prefix.String())
		}
	}

	content := strings.Join(entries, " ")
	reference = fmt.Sprintf("<keel-%.12x>", sha256.Sum256([]byte(content)))

	return reference, fmt.Sprintf("table %s const { %s }\n", reference, content)
}
