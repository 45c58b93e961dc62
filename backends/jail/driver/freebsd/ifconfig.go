package freebsd

import (
	"fmt"
	"math/bits"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/driver/freebsd/pf"
)

// An iface is a network interface, as ifconfig describes it.
type iface struct {
	name        string
	description string
	described   bool // it has a description, even if the first line of that is empty
	up          bool
	bridge      bool
	filtered    bool // it is in pf.Group, so Keel's rules apply to it
	mtu         int
	mac         driver.MAC
	addresses   [][]string          // for each IPv4 address, the words after "inet"
	members     map[string][]string // for a bridge: the flags of each member
}

// parseInterfaces parses the output of ifconfig -a. Each interface has a header line, followed by indented lines.
func parseInterfaces(out string) (map[string]*iface, error) {
	all := map[string]*iface{}
	var i *iface
	for line := range strings.Lines(out) {
		f := strings.Fields(line)
		if len(f) == 0 {
			continue
		}

		if line[0] != ' ' && line[0] != '\t' {
			name, ok := strings.CutSuffix(f[0], ":")
			isHeader := ok && len(f) > 1 && strings.HasPrefix(f[1], "flags=")

			// Root in a jail can give the jail's interface a description of several lines. Skip these lines.
			if !isHeader && i != nil && i.described {
				continue
			}

			if !isHeader {
				return nil, fmt.Errorf("list interfaces: ifconfig prints %q", line)
			}

			// Such a description can also imitate a header line, to pose as an interface of the host.
			if all[name] != nil {
				return nil, fmt.Errorf("list interfaces: ifconfig prints %s twice, so the description of another "+
					"interface imitates that name: find the epair of a removed jail with ifconfig -l, and destroy it",
					name)
			}

			i = &iface{name: name, up: slices.Contains(parseFlags(f[1]), "UP"), members: map[string][]string{}}
			i.mtu, _ = strconv.Atoi(f[len(f)-1]) // 0 means unknown
			all[name] = i
			continue
		}

		if i == nil {
			return nil, fmt.Errorf("list interfaces: ifconfig begins with %q", line)
		}

		i.read(f)
	}

	return all, nil
}

// read records the fields of one indented line of ifconfig. It ignores everything that the driver does not need.
func (i *iface) read(f []string) {
	i.described = i.described || f[0] == "description:"

	if len(f) < 2 {
		return
	}

	switch f[0] {
	case "description:":
		i.description = strings.Join(f[1:], " ")
	case "ether":
		i.mac = parseMAC(f[1])
	case "inet":
		i.addresses = append(i.addresses, f[1:])
	case "member:":
		i.members[f[1]] = parseFlags(strings.Join(f[2:], " "))
	case "groups:":
		for _, group := range f[1:] {
			i.bridge = i.bridge || group == "bridge"
			i.filtered = i.filtered || group == pf.Group
		}
	}
}

// parseFlags returns the names in a text such as "flags=8843<UP,BROADCAST>".
func parseFlags(text string) []string {
	_, list, _ := strings.Cut(text, "<")
	list, _, _ = strings.Cut(list, ">")

	return strings.Split(list, ",")
}

// parseMAC parses a hardware address. It returns the zero MAC if the text is invalid.
func parseMAC(text string) (m driver.MAC) {
	if mac, err := net.ParseMAC(text); err == nil && len(mac) == len(m) {
		copy(m[:], mac)
	}
	return m
}

// prefixes returns the IPv4 addresses with their prefix lengths.
func (i *iface) prefixes() ([]netip.Prefix, error) {
	list := []netip.Prefix{}
	for _, words := range i.addresses {
		p, err := parseInet(words)
		if err != nil {
			return nil, fmt.Errorf("list interfaces: address %q of %s: %w", strings.Join(words, " "), i.name, err)
		}

		list = append(list, p)
	}

	return list, nil
}

// parseInet parses an address such as "10.0.0.1 netmask 0xffffff00", "10.0.0.1 netmask
// 255.255.255.0" or "10.0.0.1/24".
func parseInet(words []string) (netip.Prefix, error) {
	if strings.Contains(words[0], "/") {
		return netip.ParsePrefix(words[0])
	}

	address, err := netip.ParseAddr(words[0])
	if err != nil {
		return netip.Prefix{}, err
	}

	for k, word := range words[:len(words)-1] {
		if word != "netmask" {
			continue
		}

		length, err := parseNetmask(words[k+1])
		return netip.PrefixFrom(address, length), err
	}

	return netip.Prefix{}, fmt.Errorf("the address has no netmask")
}

func parseNetmask(text string) (length int, err error) {
	var mask uint32

	dotted, err := netip.ParseAddr(text)
	if err == nil && dotted.Is4() {
		for _, b := range dotted.As4() {
			mask = mask<<8 | uint32(b)
		}
	} else {
		n, err := strconv.ParseUint(strings.TrimPrefix(text, "0x"), 16, 32)
		if err != nil {
			return 0, fmt.Errorf("netmask %q: %w", text, err)
		}

		mask = uint32(n)
	}

	length = bits.LeadingZeros32(^mask)
	if mask<<length != 0 {
		return 0, fmt.Errorf("netmask %q is not contiguous", text)
	}

	return length, nil
}
