package converge

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/tlspu/keel/backends/appliance/conf"
	"github.com/tlspu/keel/backends/appliance/observe"
)

// A hostsFile distinguishes the lines of /etc/hosts that describe this host from those that describe other machines.
// Its methods take the text of the file as an argument.
type hostsFile struct {
	own []netip.Addr // this host's addresses; loopback addresses need not be listed
}

// hostsEntry parses a line of /etc/hosts into its address and names. It returns no names for a comment or an invalid
// line.
func hostsEntry(line string) (address netip.Addr, names []string) {
	line, _, _ = strings.Cut(line, "#")

	address, err := netip.ParseAddr(conf.FirstWord(line))
	if err != nil || address.Zone() != "" {
		return netip.Addr{}, nil
	}

	return address, conf.Words(line)[1:]
}

// listsHost returns a function that reports whether a line of /etc/hosts lists the given name, ignoring case.
func listsHost(name string) func(string) bool {
	return func(line string) bool {
		_, names := hostsEntry(line)
		return slices.ContainsFunc(names, func(n string) bool { return strings.EqualFold(n, name) })
	}
}

func (h hostsFile) isOwn(line string) bool {
	address, _ := hostsEntry(line)
	return address.IsLoopback() || slices.Contains(h.own, address)
}

// checkFree returns an error if /etc/hosts assigns the given name to another machine. Only the first line with the name
// counts. If this host took the name, connections meant for that machine would reach this host instead.
func (h hostsFile) checkFree(text, name string) error {
	lines := strings.Split(text, "\n")

	i := slices.IndexFunc(lines, listsHost(name))
	if i < 0 || h.isOwn(lines[i]) {
		return nil
	}

	address, _ := hostsEntry(lines[i])
	return fmt.Errorf(
		"line %d of %s gives the name %s to %s, which is not an address of this host: choose another name, or put a line such as \"127.0.1.1 %[3]s\" before it",
		i+1, observe.HostsFile, name, address)
}

// fqdn returns the FQDN that this host's lines give for the host name, or "" if there is none. For the name blog and
// the line "127.0.1.1 blog.example.org blog", it returns blog.example.org.
func (h hostsFile) fqdn(text, name string) string {
	for line := range strings.Lines(text) {
		_, names := hostsEntry(line)

		if !h.isOwn(line) || !listsHost(name)(line) {
			continue
		}

		for i, full := range names {
			isCanonical := i == 0 && firstLabel(full) != "localhost"
			namesHost := isCanonical || strings.EqualFold(firstLabel(full), name)

			if namesHost && strings.Contains(full, ".") {
				return full
			}
		}
	}

	return ""
}

// rename replaces the old host name and FQDN with the new ones in the lines of /etc/hosts that describe this host. If
// one of these lines already lists the new name, the text is returned unchanged.
func (h hostsFile) rename(text string, r renaming) string {
	lines := strings.SplitAfter(text, "\n")

	hasNewName := func(line string) bool { return h.isOwn(line) && listsHost(r.name)(line) }
	if slices.ContainsFunc(lines, hasNewName) {
		return text
	}

	for i, line := range lines {
		if !h.isOwn(line) {
			continue
		}

		entry, _, _ := strings.Cut(line, "#")
		address := conf.FirstWord(entry)
		indent, names, _ := strings.Cut(entry, address)

		inLine := r
		if r.name == r.fqdn && !strings.Contains(r.old, ".") && listsHost(r.oldFQDN)(line) {
			inLine.name = firstLabel(r.name) // otherwise the line would list the new FQDN twice
		}

		lines[i] = indent + address + inLine.replace(names) + line[len(entry):]
	}

	return strings.Join(lines, "")
}

// setFQDN edits text, the content of /etc/hosts, so that the host name short resolves to fqdn, as
// in "127.0.1.1 blog.example.org blog". It replaces an earlier FQDN of short, and keeps other
// names. address is used for a new line, or for one that only maps short to a loopback address.
//
// The caller must have checked that the first line that lists short describes this host.
func setFQDN(text, address, fqdn, short string) string {
	want := slices.Compact([]string{fqdn, short})
	lines := strings.SplitAfter(text, "\n")
	newLine := address + " " + strings.Join(want, " ")

	i := slices.IndexFunc(lines, listsHost(short))
	if i < 0 {
		return appendLine(text, newLine)
	}
	// localhost must remain the canonical name of its line, so insert a new line before that one.
	if listsHost("localhost")(lines[i]) {
		return strings.Join(slices.Insert(lines, i, newLine+"\n"), "")
	}

	current, names := hostsEntry(lines[i])
	if len(names) > 1 || !current.IsLoopback() {
		address = conf.FirstWord(lines[i])
	}

	for j, name := range names {
		formerFQDN := j == 0 && strings.EqualFold(firstLabel(name), short)
		if !formerFQDN && !strings.EqualFold(name, short) && !strings.EqualFold(name, fqdn) {
			want = append(want, name)
		}
	}

	if _, comment, ok := strings.Cut(lines[i], "#"); ok {
		want = append(want, "#"+strings.TrimSuffix(comment, "\n"))
	}

	lines[i] = address + " " + strings.Join(want, " ") + "\n"
	return strings.Join(lines, "")
}
