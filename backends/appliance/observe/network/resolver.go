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

// A server is a name server that a configuration file lists.
type server struct {
	netip.Addr
	word   string // the address as written in the file
	source string // the path of the file
}

// inetAton parses an IPv4 address as libc's inet_aton does. The address consists of one to four numbers, each in
// decimal, octal (017) or hexadecimal (0x0f). The last number fills the remaining bytes, so 127.1 is 127.0.0.1.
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

		// Reject the prefixes 0b and 0o and the separator _, which ParseUint accepts but libc does not.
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

// readServer parses the address of a name server, as libc's resolver does. It returns false if the resolver would
// ignore the address.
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

// resolvers returns the name servers of a resolv.conf in file order. It parses the file as libc does: the keyword must
// start the line, only spaces and tabs separate words, and invalid addresses are ignored. The returned hint names the
// first line that looks valid but that libc ignores, such as an indented line or a line that ends in CRLF.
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
					"the resolver ignores line %d of %s: the line must begin with nameserver, "+
						"a space and the address, and end with LF instead of CRLF",
					number, source)
			}
		}
	}

	return found, hint
}

// nameserver returns the word that libc reads as the address in a line of resolv.conf, or "" if the line is not a
// nameserver line.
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

// ambiguous returns a problem if an address is in a form that glibc accepts but other resolvers reject, such as octal
// or hexadecimal. For example, glibc reads 192.0.2.053 as 192.0.2.43.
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

// ignoredServersHint returns a hint that the resolver never queries the given servers, because libc uses only the first
// three in resolv.conf. The result is "" if there are no such servers.
func ignoredServersHint(source string, never []server) string {
	if len(never) == 0 {
		return ""
	}

	return fmt.Sprintf("%s also names %s, which is unused: the resolver queries only the first %d",
		source, strings.Join(addressStrings(addressesOf(never)), ", "), maxServers)
}

func addressesOf(servers []server) []netip.Addr {
	addresses := make([]netip.Addr, len(servers))
	for i, s := range servers {
		addresses[i] = s.Addr
	}

	return addresses
}
