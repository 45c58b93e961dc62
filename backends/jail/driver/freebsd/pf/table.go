package pf

import (
	"crypto/sha256"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
)

// A table is a set of addresses that works like a pf table. Each prefix either includes (true) or excludes (false) its
// addresses, and the longest matching prefix decides.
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

// define returns the name by which rules refer to the table, and the pf.conf(5) line that defines it. The table is
// constant and its name is a hash of its content, so the list of table names is enough to detect a change.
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
