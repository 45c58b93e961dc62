package conf

import (
	"iter"
	"net/netip"
	"slices"
	"strings"
)

// A Network holds the address settings of one systemd.network(5) file and its drop-ins.
type Network struct {
	// Names holds the Name= patterns of the [Match] section. Conditions is set if that section has any other key,
	// because Keel cannot evaluate other conditions.
	Names      []string
	Conditions bool

	dhcp        string // yes, no, ipv4 or ipv6
	acceptRA    string
	linkLocal   string
	member      bool // the interface is a port of a bridge or bond
	unmanaged   bool
	addresses   []string
	gateways    []string
	destination bool
}

// ParseNetwork parses a systemd.network(5) file. The caller passes the content of the file, followed by the content of
// its drop-ins. Like systemd-networkd, ParseNetwork ignores unknown settings.
func ParseNetwork(text string) Network {
	n := Network{dhcp: "no"}
	for s := range sections(unfolded(text)) {
		if s.key == "" && !s.assigned {
			n.destination = false
			continue
		}

		switch s.section + "." + s.key {
		case "Match.Name":
			n.Names = assign(n.Names, s.value)
		case "Link.Unmanaged":
			n.unmanaged = normalizeBool(s.value) == "yes"
		case "Network.DHCP":
			n.dhcp = normalizeBool(s.value)
		case "Network.IPv6AcceptRA", "Network.IPv6AcceptRouterAdvertisements":
			n.acceptRA = normalizeBool(s.value)
		case "Network.LinkLocalAddressing":
			n.linkLocal = normalizeBool(s.value)
		case "Network.Bridge", "Network.Bond":
			n.member = s.value != ""
		case "Network.Address", "Address.Address":
			n.addresses = assign(n.addresses, s.value)
		case "Network.Gateway":
			n.gateways = assign(n.gateways, s.value)
		case "Route.Gateway":
			if !n.destination {
				n.gateways = assign(n.gateways, s.value)
			}
		case "Route.Destination":
			if s.value != "0.0.0.0/0" && s.value != "::/0" {
				n.destination = true
			}
		default:
			n.Conditions = n.Conditions || (s.section == "Match" && s.value != "")
		}
	}

	return n
}

// assign applies an assignment to a list setting, as systemd does: the words of value are appended to list, and an
// empty value clears the list.
func assign(list []string, value string) []string {
	if value == "" {
		return nil
	}
	return append(list, Words(value)...)
}

// normalizeBool returns "yes" or "no" for any spelling of a boolean, and "ipv4" or "ipv6" for the old spellings v4 and
// v6. Any other word is returned in lower case.
func normalizeBool(value string) string {
	value = strings.ToLower(value)
	switch value {
	case "1", "yes", "y", "true", "t", "on", "both":
		return "yes"
	case "0", "no", "n", "false", "f", "off", "none", "":
		return "no"
	case "v4":
		return "ipv4"
	case "v6":
		return "ipv6"
	}

	return value
}

// unfolded yields the logical lines of a file in the format of systemd.syntax(7), each with the number of its first
// physical line. Comment lines are skipped, and a trailing backslash joins a line with the next line that is not a
// comment.
func unfolded(text string) iter.Seq2[int, string] {
	return func(yield func(int, string) bool) {
		logical := ""
		start := 0
		for number, line := range trimmedLines(text) {
			if line != "" && strings.ContainsRune("#;", rune(line[0])) {
				continue
			}
			if logical == "" {
				start = number
			}

			more, continued := strings.CutSuffix(line, `\`)
			logical += more
			if continued {
				logical += " "
				continue
			}

			if !yield(start, strings.Trim(logical, Whitespace)) {
				return
			}

			logical = ""
		}

		if logical != "" {
			yield(start, strings.Trim(logical, Whitespace))
		}
	}
}

// Interfaces returns the configuration that this .network file gives to the named interface, with one entry for each
// configured address family. The source argument is the file name to use in messages.
func (n Network) Interfaces(source, name string) []Interface {
	var found []Interface
	for _, family := range []string{"inet6", "inet"} {
		i := Interface{Name: name, Family: family, Start: "auto", Source: source}
		n.configure(&i)

		if i.Method != "" {
			found = append(found, i)
		}
	}

	return found
}

// configure sets the method, address and gateway for the family of i.
func (n Network) configure(i *Interface) {
	if n.unmanaged {
		i.Method = "manual"
		return
	}

	version := "ipv4"
	if i.Family == "inet6" {
		version = "ipv6"
	}
	if n.dhcp == "yes" || n.dhcp == version {
		i.Method = "dhcp"
	}

	n.setAddress(i)
	n.setGateway(i)

	if i.Family != "inet6" {
		return
	}

	switch {
	case i.Method == "" && n.acceptsRouterAdvertisements():
		i.Method = "auto"
	case i.Method == "static":
		i.NoSLAAC = !n.acceptsRouterAdvertisements()
	}
}

func (n Network) setAddress(i *Interface) {
	for _, text := range n.addresses {
		if strings.Contains(text, ":") != (i.Family == "inet6") {
			continue
		}

		address, err := netip.ParsePrefix(text)
		hasOther := i.Address.IsValid() && i.Address != address

		switch {
		case err != nil || address.Addr().IsUnspecified():
			i.problem("has an address that networkd completes at run time")
		case hasOther || i.Method == "dhcp":
			i.problem("configures more than one address")
		}

		i.Method = "static"
		i.Address = address
	}
}

func (n Network) setGateway(i *Interface) {
	for _, text := range n.gateways {
		gateway, err := netip.ParseAddr(text)
		if err != nil || gateway.Is6() != (i.Family == "inet6") {
			continue
		}

		if i.Gateway.IsValid() && i.Gateway != gateway {
			i.problem("has more than one gateway")
		}
		i.Gateway = gateway
	}
}

// acceptsRouterAdvertisements returns the effective value of IPv6AcceptRA=. If that setting is absent, an interface
// accepts router advertisements unless it is a port of a bridge or bond, or has no IPv6 link-local address.
func (n Network) acceptsRouterAdvertisements() bool {
	switch n.acceptRA {
	case "yes":
		return true
	case "no":
		return false
	}

	hasLinkLocal := n.linkLocal == "" || n.linkLocal == "yes" || n.linkLocal == "ipv6"
	return hasLinkLocal && !n.member
}

// Matches reports whether the Name= patterns match the interface name. Other conditions in [Match] are ignored, so
// callers must also check n.Conditions.
func (n Network) Matches(name string) bool {
	negated := len(n.Names) > 0 && strings.HasPrefix(n.Names[0], "!")
	listed := slices.ContainsFunc(n.Names, func(pattern string) bool {
		return globMatch(strings.TrimPrefix(pattern, "!"), name)
	})

	if negated {
		return !listed
	}
	return listed
}
