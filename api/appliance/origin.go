package appliance

import (
	"fmt"
	"net/netip"
	"strconv"
	"strings"
)

const originCharacters = "0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz:._%-"

// origin accepts a place from which database replicas may connect: an address, a network, a MariaDB host pattern such
// as 192.0.2.%, or a domain name.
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

// patternPrefix returns the network that a MariaDB host pattern describes, such as 192.0.2.0/24 for 192.0.2.%, or
// 2001:db8:0:5::/64 for 2001:db8:0:5:%. It returns the zero value if s does not describe a network.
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

// checkMariaDBOrigin returns a message if a MariaDB grant cannot express the origin, and "" otherwise. MariaDB matches
// addresses as text. A prefix length must therefore be a multiple of 8 for IPv4 or of 16 for IPv6, and the text of all
// addresses in the network must begin in the same way.
func checkMariaDBOrigin(s string) string {
	if isPattern(s) && strings.Contains(s, "::") {
		return "MariaDB compares addresses as text: write out all groups of the pattern, without ::"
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
		return "MariaDB would let every host replicate: specify the network of the replicas"
	case p.Bits()%size != 0:
		return fmt.Sprintf("MariaDB cannot match /%d: use a prefix length that is a multiple of %d", p.Bits(), size)
	case p.Addr().Is4():
		return ""
	}

	return checkCommonPrefix(p)
}

// checkCommonPrefix returns a message unless the text of all addresses in an IPv6 network begins with the groups of the
// prefix. The prefix length must be a multiple of 16. For example, 2001:db8:0:0::/64 fails, because its address
// 2001:db8::1 does not begin with "2001:db8:0:0:".
func checkCommonPrefix(p netip.Prefix) string {
	begin := ""
	bytes := p.Addr().As16()
	for i := 0; i < p.Bits()/8; i += 2 {
		group := uint64(bytes[i])<<8 | uint64(bytes[i+1])
		begin += strconv.FormatUint(group, 16) + ":"
	}

	// Try one address whose host part is nearly all zeros and one without zero groups, because "::" may replace
	// different groups in each.
	for _, host := range []byte{0, 1} {
		example := bytes
		for i := p.Bits()/8 + 1; i < 16; i += 2 {
			example[i] = host
		}

		example[15] = 1
		if a := netip.AddrFrom16(example); !strings.HasPrefix(a.String(), begin) {
			return fmt.Sprintf(
				"MariaDB cannot match this network, because addresses are compared as text and %v does not begin with %s",
				a, begin)
		}
	}

	return ""
}
