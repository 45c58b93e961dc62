package appliance

import (
	"cmp"
	"fmt"
	"net"
	"net/netip"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"github.com/tlspu/keel/api/document"
)

func domain() kind {
	const label = "[A-Za-z0-9](?:[A-Za-z0-9-]{0,61}[A-Za-z0-9])?"
	shape := schema{
		"type":      "string",
		"maxLength": 253,
		"pattern":   "^\\s*" + label + "(?:\\." + label + ")*\\.*\\s*$",
	}

	k := text(shape, "must be a domain name", IsDomain)

	quoted := k.check
	k.check = func(v *document.Value) string {
		s, ok := scalar(v).(string)
		switch {
		case !ok || strings.TrimSpace(s) == "":
			return "must be a domain name"
		case !IsDomain(s):
			return fmt.Sprintf("domain %q is invalid", redactURL(s))
		}

		return quoted(v)
	}

	k.normalize = lower
	return k
}

// redactURL returns s for use in an error message, or "…" if s may be a URL with a password.
func redactURL(s string) string {
	if strings.ContainsAny(s, "@") || strings.Contains(s, "//") {
		return "…"
	}
	return s
}

// IsDomain reports whether s is a domain name: at most 253 characters, in labels of 1
// to 63 letters, digits and hyphens, without a hyphen at either end of a label.
// Surrounding white space and trailing dots are allowed.
func IsDomain(s string) bool {
	s = strings.TrimRight(strings.TrimSpace(s), ".")
	if len(s) > 253 {
		return false
	}

	for label := range strings.SplitSeq(s, ".") {
		if len(label) < 1 || len(label) > 63 {
			return false
		}
		if strings.HasPrefix(label, "-") || strings.HasSuffix(label, "-") {
			return false
		}
		if strings.ContainsFunc(label, notLabel) {
			return false
		}
	}

	return true
}

func notLabel(r rune) bool {
	switch {
	case 'a' <= r && r <= 'z', 'A' <= r && r <= 'Z', '0' <= r && r <= '9', r == '-':
		return false
	}

	return true
}

// address returns the validation rule for an IPv4 or IPv6 address with an optional zone.
func address() kind {
	ip := schema{
		"anyOf": []schema{{"format": "ipv4"}, {"format": "ipv6"}, {"pattern": "^[0-9A-Fa-f:.]+%[^\\s/%]+$"}},
		"type":  "string",
	}

	return kind{
		schema:    ip,
		normalize: canonical,
		check: func(v *document.Value) string {
			s, ok := scalar(v).(string)
			if _, err := ParseAddress(s); ok && err == nil {
				return ""
			}

			return describeNonAddress(v) + " is not an address"
		},
	}
}

// describeNonAddress returns the words with which an error message refers to a value that is not an address.
func describeNonAddress(v *document.Value) string {
	switch {
	case v.Kind == document.List:
		return "a list"
	case v.Kind == document.Mapping:
		return "a mapping"
	case v.IsNull():
		return "nothing"
	}

	return document.Printable(redactURL(v.Text))
}

// ParseAddress parses an IPv4 or IPv6 address. An IPv6 address may have a zone, the
// name or number of an interface, as in fe80::1%eth0.
func ParseAddress(s string) (netip.Addr, error) {
	a, err := netip.ParseAddr(s)
	if err != nil {
		return netip.Addr{}, fmt.Errorf("parse address: %w", err)
	}

	bad := func(r rune) bool { return r == '/' || r == '%' || unicode.IsSpace(r) || !unicode.IsPrint(r) }
	if strings.ContainsFunc(a.Zone(), bad) {
		return netip.Addr{}, fmt.Errorf("parse address: zone %q is not a valid interface name", a.Zone())
	}

	return a, nil
}

// literalAddress returns the validation rule for an IP address, with a special error message for
// "localhost" that tells the user to write ::1, 127.0.0.1 or both.
func literalAddress() kind {
	k := address()
	check := k.check

	k.check = func(v *document.Value) string {
		if isLocalhost(v.Text) {
			return "write ::1 or 127.0.0.1, or both: " + v.Text + " resolves to only one of these addresses"
		}
		return check(v)
	}

	return k
}

func isLocalhost(name string) bool {
	return slices.Contains([]string{"localhost", "ip6-localhost", "ip6-loopback"}, lower(name))
}

// addressIn accepts an address of the given family, "IPv4" or "IPv6".
func addressIn(family string) kind {
	shape := schema{"type": "string", "format": strings.ToLower(family)}
	k := text(shape, "must be an "+family+" address", func(s string) bool {
		a, err := netip.ParseAddr(s)
		return err == nil && a.Zone() == "" && familyOf(a) == family
	})

	k.normalize = canonical
	return k
}

func familyOf(a netip.Addr) string {
	if a.Is4() {
		return "IPv4"
	}
	return "IPv6"
}

// interfaceIn accepts an interface address of the given family, "IPv4" or "IPv6", in CIDR notation. An IPv6 address
// must not be link-local, loopback, multicast or unspecified.
func interfaceIn(family string) kind {
	message := "must be an " + family + " address with a prefix length, and must be reachable from other hosts"
	k := text(prefixes(), message, func(s string) bool {
		p, err := netip.ParsePrefix(s)
		a := p.Addr()
		if err != nil || familyOf(a) != family {
			return false
		}

		unreachable := a.IsLinkLocalUnicast() || a.IsLoopback() || a.IsMulticast() || a.IsUnspecified()
		return a.Is4() || !unreachable
	})

	k.normalize = canonical
	return k
}

// prefix accepts a network in CIDR notation without host bits. It rejects the prefix length 0.
func prefix() kind {
	k := text(prefixes(), "must be a network such as fd00:1::/64, without host bits", func(s string) bool {
		p, err := netip.ParsePrefix(s)
		return err == nil && p.Masked() == p && p.Bits() > 0
	})

	k.normalize = canonical
	return k
}

func prefixes() schema {
	return schema{"type": "string", "pattern": "^[0-9A-Fa-f:.]+/[0-9]{1,3}$"}
}

// canonical returns the canonical form of an address or prefix, such as fd00::1 for FD00:0::1. Any other text is
// treated as a name, and converted to lower case without trailing dots.
func canonical(s string) string {
	s = strings.TrimSpace(s)
	if a, err := ParseAddress(s); err == nil {
		return a.String()
	}
	if p, err := netip.ParsePrefix(s); err == nil {
		return p.String()
	}

	return lower(s)
}

// endpoint returns the validation rule for a value of the form host:port.
func endpoint() kind {
	shape := schema{"type": "string", "pattern": "^(?:\\[[0-9A-Fa-f:.]+\\]|[^\\[\\]:/@\\s]+):[0-9]{1,5}$"}
	k := text(shape, "must be host:port or [address]:port", func(s string) bool {
		_, _, ok := splitEndpoint(s)
		return ok
	})

	k.normalize = func(s string) string {
		host, port, ok := splitEndpoint(strings.TrimSpace(s))
		if !ok {
			return lower(s)
		}

		return net.JoinHostPort(canonical(host), port)
	}

	return k
}

func splitEndpoint(s string) (host, port string, ok bool) {
	host, port, err := net.SplitHostPort(s)
	n, portErr := strconv.ParseUint(port, 10, 16)
	if err != nil || portErr != nil || n == 0 {
		return "", "", false
	}

	a, err := netip.ParseAddr(host)
	switch {
	case strings.HasPrefix(s, "["):
		return host, port, err == nil && a.Is6() && a.Zone() == ""
	case strings.Trim(host, "0123456789.") == "": // only digits and dots, or empty: must be an IPv4 address
		return host, port, err == nil
	}

	return host, port, err != nil && IsDomain(host)
}

// httpsURL accepts an https URL that matches the regular expression and has no user or password. Messages never quote
// the URL, because the URL itself may be a credential.
func httpsURL(expression, msg string) kind {
	k := matching(expression, msg)
	check := k.check

	k.check = func(v *document.Value) string {
		u, err := url.Parse(v.Text)
		if err != nil || check(v) != "" || u.User != nil || u.Hostname() == "" {
			return msg
		}

		_, err = strconv.ParseUint(cmp.Or(u.Port(), "443"), 10, 16)
		return unless(err == nil, msg)
	}

	return k
}
