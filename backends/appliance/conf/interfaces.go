package conf

import (
	"bytes"
	"fmt"
	"iter"
	mathbits "math/bits"
	"net/netip"
	"slices"
	"strings"
)

// A Stanza is one statement of interfaces(5), together with the option lines that follow the statement.
type Stanza struct {
	Words   []string   // the words of the first line, such as "iface eth0 inet static"
	Options [][]string // the words of each option line, such as "address 192.0.2.1/24"
	Source  string     // the path of the file, for messages
	// Err is set if ifupdown rejects the stanza. One rejected stanza makes ifupdown reject the whole configuration.
	Err error
}

// Stanzas parses one interfaces(5) file like ifupdown: only whole lines are comments, a
// backslash continues a line, and indentation is ignored.
func Stanzas(source, text string) []Stanza {
	var found []Stanza
	for number, words := range logicalLines(text) {
		if startsStanza(words[0]) || len(found) == 0 {
			found = append(found, Stanza{Words: words, Source: source, Err: checkStatement(number, words)})
			continue
		}

		s := &found[len(found)-1]
		s.Options = append(s.Options, words)

		mappingOption := s.Words[0] == "mapping" && (words[0] == "script" || words[0] == "map")
		if s.Err != nil || mappingOption {
			continue
		}

		switch {
		case !defines(*s):
			s.Err = syntaxError(number, "misplaced option")
		case len(words) == 1:
			s.Err = syntaxError(number, "option without a value")
		}
	}

	return found
}

// checkStatement validates the first line of a stanza.
func checkStatement(number int, words []string) error {
	methods := map[string]string{
		"inet":  "loopback static manual dhcp bootp tunnel ppp wvdial ipv4ll",
		"inet6": "auto loopback static manual dhcp tunnel v4tunnel 6to4",
		"ipx":   "static dynamic",
		"can":   "static",
	}

	switch {
	case !startsStanza(words[0]):
		return syntaxError(number, "misplaced option")
	case words[0] != "iface":
		return nil
	case len(words) == 4 && words[2] == "inherits":
		return nil
	case len(words) < 4:
		return syntaxError(number, `expected "iface NAME FAMILY METHOD"`)
	case !slices.Contains(Words(methods[words[2]]), words[3]):
		return syntaxError(number, "unknown address family or method")
	}

	return nil
}

// CheckStanzas returns the first error that makes ifupdown reject the configuration.
func CheckStanzas(stanzas []Stanza) error {
	defined := map[string]bool{}
	for _, s := range stanzas {
		if s.Err != nil {
			return fmt.Errorf("%s %w", s.Source, s.Err)
		}
		if !defines(s) {
			continue
		}

		i := slices.Index(s.Words, "inherits")
		if i > 1 && (i+1 == len(s.Words) || !defined[s.Words[i+1]]) {
			return fmt.Errorf("%s: %s inherits from a stanza that does not exist", s.Source, s.Words[1])
		}

		defined[s.Words[1]] = true
	}

	return nil
}

// logicalLines joins lines that end in a backslash, and yields the words of each resulting line. It skips comments and
// blank lines. A joined line is reported with the number of its last physical line.
func logicalLines(text string) iter.Seq2[int, []string] {
	return func(yield func(int, []string) bool) {
		logical := ""
		for number, line := range rawLines(text + "\n\n") {
			if logical == "" && strings.HasPrefix(strings.Trim(line, Whitespace), "#") {
				continue
			}

			more, continued := strings.CutSuffix(line, `\`)
			logical += more

			if continued {
				continue
			}

			if words := Words(logical); len(words) > 0 && !yield(number, words) {
				return
			}

			logical = ""
		}
	}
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
	Family  string // inet or inet6, or "" if Problem applies to both families
	Method  string // static, dhcp, auto, manual …
	Address netip.Prefix
	Gateway netip.Addr
	// NoSLAAC is set if IPv6 autoconfiguration is disabled.
	NoSLAAC bool
	// Start specifies when ifupdown brings the interface up. It is "auto" for boot, the class of an allow- line (such
	// as "hotplug" for allow-hotplug), or "" for never.
	Start  string
	Source string
	// Problem, if set, explains why the configuration is ambiguous or invalid. The other fields may then be incomplete.
	// If Name is empty, the problem applies to all interfaces.
	Problem string
}

// Supported reports whether an instance spec can express i.Method.
func (i Interface) Supported() bool {
	return slices.Contains([]string{"static", "dhcp", "manual", "auto"}, i.Method)
}

// maxStanzas limits the number of stanzas that Interfaces evaluates, so that a huge or broken file cannot take
// unbounded time.
const maxStanzas = 4096

// Interfaces returns the interfaces that ifup configures, with one entry for each address family, in file order. The
// loopback interface lo is omitted. The caller must pass the stanzas of all files, with the includes expanded.
func Interfaces(stanzas []Stanza) []Interface {
	if len(stanzas) > maxStanzas {
		return []Interface{{Problem: fmt.Sprintf("%s has more than %d stanzas", stanzas[0].Source, maxStanzas)}}
	}

	names := readNames(stanzas)
	found := names.problems
	for _, s := range stanzas {
		if s.Words[0] != "iface" || len(s.Words) < 2 {
			continue
		}

		for _, name := range names.of[s.Words[1]] {
			iface := Interface{Name: name, Start: names.start[name], Source: s.Source}
			options := iface.resolve(stanzas, s, 0)
			if iface.Problem == "" {
				if iface.Family != "inet" && iface.Family != "inet6" {
					continue // Keel does not manage the families ipx and can
				}

				iface.read(options)
			}

			found = addInterface(found, iface)
		}
	}

	return found
}

// addInterface appends iface to found, unless found already has an interface with the same name and
// address family. If the two are configured differently, it reports that in the existing one's
// Problem.
func addInterface(found []Interface, iface Interface) []Interface {
	// Keep both if a spec can express the method of only one of them.
	at := slices.IndexFunc(found, func(other Interface) bool {
		return other.Name == iface.Name && other.Family == iface.Family && other.Supported() == iface.Supported()
	})
	if at < 0 {
		return append(found, iface)
	}

	if found[at] != iface && found[at].Problem == "" {
		found[at].Problem = fmt.Sprintf("%s configures %s more than once for one address family",
			iface.Source, iface.Name)
	}

	return found
}

// maxInherits limits the length of a chain of stanzas that inherit from each other, which also stops cycles.
const maxInherits = 16

// resolve sets i.Family and i.Method from the stanza s, following "inherits". It returns the inherited options,
// followed by the options of s. If the stanza is invalid, resolve sets i.Problem.
func (i *Interface) resolve(stanzas []Stanza, s Stanza, depth int) (options [][]string) {
	head := s.Words[2:]
	if n := len(head); n >= 2 && head[n-2] == "inherits" {
		parent := slices.IndexFunc(stanzas, func(o Stanza) bool {
			return defines(o) && o.Words[1] == head[n-1]
		})

		head = head[:n-2]

		if parent < 0 || depth == maxInherits {
			i.Problem = fmt.Sprintf("%s: %s inherits from a stanza that does not exist", s.Source, s.Words[1])
			return nil
		}

		options = i.resolve(stanzas, stanzas[parent], depth+1)
		if len(head) == 0 {
			return append(options, s.Options...)
		}
	}

	if len(head) != 2 && s.Words[0] == "iface" {
		i.Problem = fmt.Sprintf("%s: the iface line of %s is not \"iface NAME FAMILY METHOD\"", s.Source, s.Words[1])
		return nil
	}

	if len(head) == 2 {
		i.Family = head[0]
		i.Method = head[1]
	}

	return append(options, s.Options...)
}

// defines reports whether s is a named iface or template stanza. Only such a stanza can have interface options or be
// inherited from.
func defines(s Stanza) bool {
	return len(s.Words) > 1 && (s.Words[0] == "iface" || s.Words[0] == "template")
}

// read takes the address, the gateway and whether IPv6 autoconfiguration is off from the options of a stanza. An
// invalid or contradictory option is reported in i.Problem.
func (i *Interface) read(options [][]string) {
	values := map[string]string{}
	for _, o := range options {
		name := o[0]
		value := strings.Join(o[1:], " ")
		switch name {
		case "address", "netmask", "gateway", "autoconf":
			if old, ok := values[name]; ok && old != value {
				i.problem("has two values of " + name)
			}

			values[name] = value
		}
	}

	// For a static stanza, ifupdown's default is "autoconf 0".
	i.NoSLAAC = i.Family == "inet6" && i.Method == "static" && values["autoconf"] != "1"

	if text, ok := values["gateway"]; ok {
		gateway, err := netip.ParseAddr(text)
		i.Gateway = gateway
		if err != nil || gateway.Is6() != (i.Family == "inet6") {
			i.problem("has a gateway that is not an address of its family")
		}
	}

	if i.Method == "static" {
		i.address(values["address"], values["netmask"])
	}
}

// address sets i.Address from the address and netmask options of a static stanza. An address with neither a prefix
// length nor a netmask is a problem, because programs assume different defaults.
func (i *Interface) address(text, mask string) {
	if text == "" {
		i.problem("is static without an address")
		return
	}

	bare, length, given := strings.Cut(text, "/")
	address, err := netip.ParseAddr(bare)
	if err != nil || address.Is6() != (i.Family == "inet6") || address.Zone() != "" {
		i.problem("has an address that is not valid for its family")
		return
	}

	bits, ok := maskBits(address, length)
	if mask != "" {
		other, valid := maskBits(address, mask)
		if given && other != bits {
			i.problem(fmt.Sprintf("has the prefix length /%s and the netmask %s, which contradict each other",
				length, mask))
			return
		}

		bits = other
		ok = valid
		given = true
	}

	switch {
	case !given:
		i.problem("has neither a prefix length nor a netmask")
	case !ok:
		i.problem("has a netmask that is not valid")
	default:
		i.Address = netip.PrefixFrom(address, bits)
	}
}

func (i *Interface) problem(what string) {
	if i.Problem == "" {
		i.Problem = fmt.Sprintf("%s: the %s stanza of %s %s", i.Source, i.Family, i.Name, what)
	}
}

// Prefix returns the network that contains an address. The mask may be a prefix length or a netmask. For example,
// 192.0.2.7 with 24 or 255.255.255.0 gives 192.0.2.0/24. It returns false if either argument is invalid.
func Prefix(address, mask string) (p netip.Prefix, ok bool) {
	a, err := netip.ParseAddr(address)
	if err != nil {
		return p, false
	}

	bits, ok := maskBits(a, mask)
	return netip.PrefixFrom(a, bits).Masked(), ok
}

// maskBits converts a mask to a prefix length for the given address. The mask is a number such as 24, or a netmask such
// as 255.255.255.0.
func maskBits(a netip.Addr, mask string) (bits int, ok bool) {
	bits, ok = number(mask, a.BitLen())
	if ok {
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

	// In a valid netmask, all the one bits come before the first zero bit.
	all, _ := netip.AddrFromSlice(bytes.Repeat([]byte{0xff}, a.BitLen()/8))
	return ones, netip.PrefixFrom(all, ones).Masked().Addr() == m
}
