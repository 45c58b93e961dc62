package appliance

import (
	"fmt"
	"net/netip"
	"strconv"
	"strings"
)

const originCharacters = "0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz:._%-"

// origin accepts a replication client: an address, a network, a MariaDB host pattern or a
// name.
func origin() kind {
	const message = "must be an address, a network, a host pattern or a domain name; write ::1 or 127.0.0.1 for localhost"

	k := text(schema{"type": "string", "pattern": "^[0-9A-Za-z:._%/-]+$"}, message, isOrigin)
	k.normalize = normalizeOrigin
	return k
}

func isOrigin(s string) bool {
	_, addressErr := netip.ParseAddr(s)
	_, prefixErr := netip.ParsePrefix(s)
	isDomain := IsDomain(s) && !isLocalhost(s)

	return addressErr == nil || prefixErr == nil || isPattern(s) || isDomain
}

func isPattern(s string) bool {
	return strings.ContainsAny(s, "%_") && strings.Trim(s, originCharacters) == ""
}

// normalizeOrigin converts MariaDB host patterns to networks and single-address networks
// to addresses. Names are never resolved.
func normalizeOrigin(s string) string {
	p, err := netip.ParsePrefix(strings.TrimSpace(s))
	if err != nil {
		p = patternPrefix(strings.TrimSpace(s))
	}

	switch {
	case !p.IsValid():
		return canonical(s)
	case p.IsSingleIP():
		return p.Addr().String()
	}

	return p.Masked().String()
}

// patternPrefix returns the network of a pattern such as 2001:db8:0:5:% or 192.0.2.%, or
// the zero value.
func patternPrefix(s string) netip.Prefix {
	s, ok := strings.CutSuffix(s, "%")
	if !ok || strings.Contains(s, "::") {
		return netip.Prefix{}
	}

	if groups, ok := strings.CutSuffix(s, "."); ok {
		n := 1 + strings.Count(groups, ".")
		a, err := netip.ParseAddr(groups + strings.Repeat(".0", max(0, 4-n)))
		if err != nil || n > 3 {
			return netip.Prefix{}
		}

		return netip.PrefixFrom(a, 8*n)
	}

	groups, ok := strings.CutSuffix(s, ":")
	n := 1 + strings.Count(groups, ":")

	a, err := netip.ParseAddr(groups + strings.Repeat(":0", max(0, 8-n)))
	if !ok || err != nil || n > 7 {
		return netip.Prefix{}
	}

	return netip.PrefixFrom(a, 16*n)
}

// checkMariaDBOrigin returns a message if a MariaDB grant cannot express the origin.
// MariaDB matches addresses as text, so a network must end on a group boundary and all
// its addresses must share a textual prefix.
func checkMariaDBOrigin(s string) string {
	if isPattern(s) && strings.Contains(s, "::") {
		return "MariaDB matches the text of an address: write all groups of the pattern, without ::"
	}

	p, err := netip.ParsePrefix(s)
	if err != nil || p.IsSingleIP() {
		return ""
	}

	p = p.Masked()
	size := 16
	if p.Addr().Is4() {
		size = 8
	}

	switch {
	case p.Bits() == 0:
		return "MariaDB would let every host replicate: name a network"
	case p.Bits()%size != 0:
		return fmt.Sprintf("MariaDB cannot match /%d: use a multiple of %d", p.Bits(), size)
	case p.Addr().Is4():
		return ""
	}

	return checkCommonPrefix(p)
}

// checkCommonPrefix returns a message unless all addresses of an IPv6 network, which ends on a
// group boundary, are written with the same beginning.
func checkCommonPrefix(p netip.Prefix) string {
	begin := ""
	bytes := p.Addr().As16()
	for i := 0; i < p.Bits()/8; i += 2 {
		group := uint64(bytes[i])<<8 | uint64(bytes[i+1])
		begin += strconv.FormatUint(group, 16) + ":"
	}

	for _, host := range []byte{0, 1} { // short and long addresses
		example := bytes
		for i := p.Bits()/8 + 1; i < 16; i += 2 {
			example[i] = host
		}

		example[15] = 1
		if a := netip.AddrFrom16(example); !strings.HasPrefix(a.String(), begin) {
			return fmt.Sprintf("MariaDB cannot match this network: it writes %v, which does not begin with %s",
				a, begin)
		}
	}

	return ""
}
