package network

import (
	"fmt"
	"net/netip"
	"strconv"
	"strings"

	apispec "github.com/tlspu/keel/api/appliance"
	"github.com/tlspu/keel/backends/appliance/observe"
	"github.com/tlspu/keel/core/drift"
)

// maxServers is the number of name servers in resolv.conf that libc uses; it
// ignores the rest.
const maxServers = 3

// A server is a name server in a file.
type server struct {
	netip.Addr
	word   string // address as written
	source string // the file
}

// inetAton parses an IPv4 address like inet_aton of libc: one to four numbers
// in decimal, octal (017) or hexadecimal (0x0f). The last one fills the rest of the 32
// bits.
func inetAton(s string) (a netip.Addr, ok bool) {
	parts := strings.Split(s, ".")
	if len(parts) > 4 {
		return a, false
	}

	var all uint64
	for i, part := range parts {
		bits := 8
		if i == len(parts)-1 {
			bits = 8 * (5 - len(parts))
		}

		// ParseUint also accepts 0b, 0o and _, unlike libc.
		startsWithDigit := part != "" && part[0] >= '0' && part[0] <= '9'
		hasGoPrefix := len(part) > 1 && strings.ContainsAny(part[1:2], "bBoO")
		if !startsWithDigit || hasGoPrefix || strings.Contains(part, "_") {
			return a, false
		}

		n, err := strconv.ParseUint(part, 0, bits)
		if err != nil {
			return a, false
		}

		all = all<<bits | n
	}

	return netip.AddrFrom4([4]byte{byte(all >> 24), byte(all >> 16), byte(all >> 8), byte(all)}), true
}

// readServer parses the address of a server like a resolver; ok is false if a resolver
// ignores it.
func readServer(source, word string) (s server, ok bool) {
	a, err := apispec.ParseAddress(word)
	if err != nil {
		a, ok = inetAton(word)
		if !ok {
			return s, false
		}
	}

	return server{a, word, source}, true
}

// resolvers returns the name servers of a resolv.conf in order, parsed like the C
// library does: the keyword is at the start of the line, white space are space and tab, and
// invalid addresses are ignored. The hint names the first ignored line that looks valid
// to a person.
func resolvers(source, text string) (found []server, hint string) {
	number := 0
	for line := range strings.Lines(text) {
		number++

		if s, ok := readServer(source, nameserver(line)); ok {
			found = append(found, s)
			continue
		}

		seen := strings.Fields(line)
		if hint == "" && len(seen) > 1 && seen[0] == "nameserver" {
			if _, ok := readServer(source, seen[1]); ok {
				hint = fmt.Sprintf(
					"the resolver ignores line %d of %s: begin it with nameserver, a space and the address, and end it with LF",
					number, source)
			}
		}
	}

	return found, hint
}

// nameserver returns the word in a line of resolv.conf that libc reads as
// address, or "".
func nameserver(line string) string {
	rest, ok := strings.CutPrefix(line, "nameserver")
	word := strings.TrimLeft(rest, " \t")
	if !ok || word == rest {
		return ""
	}

	if end := strings.IndexAny(word, " \t\n"); end >= 0 {
		word = word[:end]
	}

	return word
}

// ambiguous rejects addresses that glibc parses as octal or hexadecimal and other
// resolvers reject: 192.0.2.053 is 192.0.2.43.
func ambiguous(servers []server) *drift.Unknown {
	for _, s := range servers {
		if _, err := netip.ParseAddr(s.word); err != nil {
			return observe.Unknownf(drift.Unsupported,
				"%s names %s, which the resolver reads as %v: write four decimal numbers without leading zeros",
				s.source, s.word, s.Addr)
		}
	}

	return nil
}

// ignoredServersHint returns the hint about ignored servers after the first ones.
func ignoredServersHint(source string, never []server) string {
	if len(never) == 0 {
		return ""
	}

	return fmt.Sprintf("%s also names %s, which is unused: the resolver queries only the first %d",
		source, strings.Join(addressStrings(addressesOf(never)), ", "), maxServers)
}

// addressesOf returns the addresses of servers.
func addressesOf(servers []server) []netip.Addr {
	addresses := make([]netip.Addr, len(servers))
	for i, s := range servers {
		addresses[i] = s.Addr
	}

	return addresses
}
