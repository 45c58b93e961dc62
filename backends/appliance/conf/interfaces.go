package conf

import (
	"bytes"
	"fmt"
	mathbits "math/bits"
	"net/netip"
	"path"
	"slices"
	"strings"
)

// A Stanza is a statement of interfaces(5) with its options.
type Stanza struct {
	Words   []string   // "iface eth0 inet static"
	Options [][]string // "address 192.0.2.1/24"
	Source  string     // the file, for messages
}

// Stanzas parses one file of interfaces(5) like ifupdown: comments are whole lines, a
// backslash joins two lines, leading white space are ignored, and a line that starts no
// statement is an option of the previous one.
func Stanzas(source, text string) []Stanza {
	var found []Stanza
	for _, line := range logicalLines(text) {
		if startsStanza(line[0]) {
			found = append(found, Stanza{Words: line, Source: source})
		} else if n := len(found); n > 0 {
			found[n-1].Options = append(found[n-1].Options, line)
		}
	}
	return found
}

// logicalLines returns the words of each logical line that is not blank.
func logicalLines(text string) [][]string {
	var all [][]string
	logical := ""
	end := func() {
		if found := Words(logical); len(found) > 0 {
			all = append(all, found)
		}
		logical = ""
	}
	for line := range strings.Lines(text) {
		line = strings.TrimRight(line, "\r\n")
		if strings.HasPrefix(strings.Trim(line, Whitespace), "#") {
			continue
		}
		more, continued := strings.CutSuffix(line, `\`)
		logical += more
		if !continued {
			end()
		}
	}
	end()
	return all
}

func startsStanza(word string) bool {
	switch word {
	case "iface", "mapping", "auto", "source", "source-directory", "rename", "template", "no-auto-down", "no-scripts":
		return true
	}
	return strings.HasPrefix(word, "allow-")
}

// An Interface is the configuration of one address family of a network interface.
type Interface struct {
	Name    string
	Family  string // inet, inet6, or "" if Problem concerns both
	Method  string // static, dhcp, auto, manual …
	Address netip.Prefix
	Gateway netip.Addr
	// NoSLAAC is set if IPv6 autoconfiguration is disabled.
	NoSLAAC bool
	// Start specifies when the interface is brought up: "auto", "hotplug" or another class of
	// allow-, or "" for never.
	Start  string
	Source string
	// Problem explains why the configuration is ambiguous or invalid; the other fields are
	// then incomplete. With an empty Name it applies to all interfaces.
	Problem string
}

// maxStanzas is the maximum number of stanzas, which bounds the time for a broken file.
const maxStanzas = 4096

// Interfaces returns what ifup configures, except for lo, in file order. The stanzas are
// those of all files.
func Interfaces(stanzas []Stanza) []Interface {
	if len(stanzas) > maxStanzas {
		return []Interface{{Problem: fmt.Sprintf("%s has more than %d stanzas", stanzas[0].Source, maxStanzas)}}
	}
	n := readNames(stanzas)
	found := n.problems
	for _, s := range stanzas {
		if s.Words[0] != "iface" || len(s.Words) < 2 {
			continue
		}
		for _, name := range n.of[s.Words[1]] {
			i := Interface{Name: name, Start: n.start[name], Source: s.Source}
			options := i.resolve(stanzas, s, 0)
			if i.Problem == "" {
				if i.Family != "inet" && i.Family != "inet6" {
					continue // ipx, can
				}
				i.read(options)
			}
			same := func(o Interface) bool { return o.Name == name && o.Family == i.Family }
			if at := slices.IndexFunc(found, same); at < 0 {
				found = append(found, i)
			} else if found[at] != i && found[at].Problem == "" {
				found[at].Problem = fmt.Sprintf("%s configures %s more than once for one address family", s.Source, name)
			}
		}
	}
	return found
}

// maxInherits is the maximum length of a chain of inherits.
const maxInherits = 16

// resolve sets the address family and the method of a stanza, and returns its options,
// those of its templates first.
func (i *Interface) resolve(stanzas []Stanza, s Stanza, depth int) (options [][]string) {
	head := s.Words[2:]
	if n := len(head); n >= 2 && head[n-2] == "inherits" {
		parent := slices.IndexFunc(stanzas, func(o Stanza) bool { return defines(o) && o.Words[1] == head[n-1] })
		if head = head[:n-2]; parent < 0 || depth == maxInherits {
			i.Problem = fmt.Sprintf("%s: %s inherits from a stanza that does not exist", s.Source, s.Words[1])
			return nil
		}
		if options = i.resolve(stanzas, stanzas[parent], depth+1); len(head) == 0 {
			return append(options, s.Options...)
		}
	}
	if len(head) != 2 && s.Words[0] == "iface" {
		i.Problem = fmt.Sprintf("%s: the iface line of %s is not \"iface NAME FAMILY METHOD\"", s.Source, s.Words[1])
		return nil
	}
	if len(head) == 2 {
		i.Family, i.Method = head[0], head[1]
	}
	return append(options, s.Options...)
}

// defines reports whether a stanza can be inherited.
func defines(s Stanza) bool {
	return len(s.Words) > 1 && (s.Words[0] == "iface" || s.Words[0] == "template")
}

// read sets the values of options.
func (i *Interface) read(options [][]string) {
	values := map[string]string{}
	for _, o := range options {
		name, value := o[0], strings.Join(o[1:], " ")
		switch name {
		case "address", "netmask", "gateway", "autoconf":
			if old, ok := values[name]; ok && old != value {
				i.problem("has two values of " + name)
			}
			values[name] = value
		case "pre-up":
			if i.Family == "inet6" && disablesAutoconf(o[1:], i.Name) {
				i.NoSLAAC = true
			}
		}
	}
	i.NoSLAAC = i.NoSLAAC || i.Family == "inet6" && values["autoconf"] == "0"
	if g, ok := values["gateway"]; ok {
		a, err := netip.ParseAddr(g)
		if i.Gateway = a; err != nil || a.Is6() != (i.Family == "inet6") {
			i.problem("has a gateway that is not an address of its family")
		}
	}
	if i.Method == "static" {
		i.address(values["address"], values["netmask"])
	}
}

// address sets the address of a static stanza. Programs differ in what a missing prefix
// length means.
func (i *Interface) address(text, mask string) {
	if text == "" {
		i.problem("is static without an address")
		return
	}
	bare, length, given := strings.Cut(text, "/")
	a, err := netip.ParseAddr(bare)
	if err != nil || a.Is6() != (i.Family == "inet6") || a.Zone() != "" {
		i.problem("has an address that is not valid for its family")
		return
	}
	bits, ok := maskBits(a, length)
	if mask != "" {
		other, valid := maskBits(a, mask)
		if given && other != bits {
			i.problem(fmt.Sprintf("has the prefix length /%s and the netmask %s, which contradict each other", length, mask))
			return
		}
		bits, ok, given = other, valid, true
	}
	switch {
	case !given:
		i.problem("has neither a prefix length nor a netmask")
	case !ok:
		i.problem("has a netmask that is not valid")
	default:
		i.Address = netip.PrefixFrom(a, bits)
	}
}

func (i *Interface) problem(what string) {
	if i.Problem == "" {
		i.Problem = fmt.Sprintf("%s: the %s stanza of %s %s", i.Source, i.Family, i.Name, what)
	}
}

// Prefix returns the network of an address with a prefix length or a mask.
func Prefix(address, mask string) (p netip.Prefix, ok bool) {
	a, err := netip.ParseAddr(address)
	if err != nil {
		return p, false
	}
	bits, ok := maskBits(a, mask)
	return netip.PrefixFrom(a, bits).Masked(), ok
}

// maskBits reads a prefix length, or a mask such as 255.255.255.0.
func maskBits(a netip.Addr, mask string) (bits int, ok bool) {
	if bits, ok = number(mask, a.BitLen()); ok {
		return bits, true
	}
	m, err := netip.ParseAddr(mask)
	if err != nil || m.BitLen() != a.BitLen() {
		return 0, false
	}
	ones := 0
	for _, b := range m.AsSlice() {
		ones += mathbits.OnesCount8(b)
	}
	// A valid mask has only leading ones.
	all, _ := netip.AddrFromSlice(bytes.Repeat([]byte{0xff}, a.BitLen()/8))
	return ones, netip.PrefixFrom(all, ones).Masked().Addr() == m
}

// disablesAutoconf reports whether a command is sysctl with autoconf=0 for an interface.
func disablesAutoconf(command []string, name string) bool {
	if len(command) == 0 || path.Base(command[0]) != "sysctl" {
		return false
	}
	last := strings.ReplaceAll(command[len(command)-1], "$IFACE", name)
	return last == "net/ipv6/conf/"+name+"/autoconf=0" || last == "net.ipv6.conf."+strings.ReplaceAll(name, ".", "/")+".autoconf=0"
}
