package converge

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/tlspu/keel/backends/appliance/conf"
	"github.com/tlspu/keel/backends/appliance/observe"
)

// A hostsFile tells the lines of /etc/hosts that are about this host from those about other machines.
type hostsFile struct {
	own []netip.Addr // besides the loopback addresses
}

// hostsEntry splits a line of /etc/hosts. It returns no names for an invalid line.
func hostsEntry(line string) (address netip.Addr, names []string) {
	line, _, _ = strings.Cut(line, "#")

	address, err := netip.ParseAddr(conf.FirstWord(line))
	if err != nil || address.Zone() != "" {
		return netip.Addr{}, nil
	}

	return address, conf.Words(line)[1:]
}

// listsHost returns a predicate for the lines of /etc/hosts that resolve a name.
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

// checkFree returns an error if a name resolves to another machine. Taking the name would send that
// machine's clients to this host.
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

// fqdn returns the qualified name on the host's first line that lists name, or "".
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

// rename renames the host on its own lines, unless they have the new name already.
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
			inLine.name = firstLabel(r.name) // or the line would have the qualified name twice
		}

		lines[i] = indent + address + inLine.replace(names) + line[len(entry):]
	}

	return strings.Join(lines, "")
}

// setFQDN makes fqdn the canonical name on the first line that resolves short, which must be the
// host's own. Other lines, and other names on that line, are preserved.
func setFQDN(text, address, fqdn, short string) string {
	want := slices.Compact([]string{fqdn, short})
	lines := strings.SplitAfter(text, "\n")
	newLine := address + " " + strings.Join(want, " ")

	i := slices.IndexFunc(lines, listsHost(short))
	if i < 0 {
		return appendLine(text, newLine)
	}
	if listsHost("localhost")(lines[i]) { // localhost must stay canonical there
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
