package network

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/tlspu/keel/backends/appliance/conf"
	"github.com/tlspu/keel/backends/appliance/observe"
	"github.com/tlspu/keel/core/drift"
)

// upstreams is the file in which systemd-resolved lists the servers that it forwards queries to.
const upstreams = "/run/systemd/resolve/resolv.conf"

func isStub(a netip.Addr) bool {
	return a == netip.AddrFrom4([4]byte{127, 0, 0, 53}) || a == netip.AddrFrom4([4]byte{127, 0, 0, 54})
}

// ReadNameservers reads network.nameservers. It collects the servers in the dns-nameservers options of interfaces(5)
// and then those in resolv.conf, without duplicates. If systemd-resolved or NetworkManager writes resolv.conf, the
// servers in the profiles of netplan and NetworkManager are also taken into account.
//
// A loopback address is a local resolver, and is omitted from the list. If the only resolver is systemd-resolved, its
// upstream servers are reported instead. The upstream servers of other local resolvers are unknown.
func ReadNameservers(_ context.Context, insp observe.Inspector) []observe.Reading {
	effective, problem := findNameservers(insp)
	configured, complete := profileNameservers(insp)

	// The servers in a netplan or NetworkManager profile take effect only if systemd-resolved or NetworkManager writes
	// resolv.conf.
	manager := resolvConfManager(insp, "/etc/resolv.conf", insp.ReadFile("/etc/resolv.conf").Text)
	applies := len(configured.servers) > 0 && (manager == "systemd-resolved" || manager == "NetworkManager")

	notInEffect := slices.ContainsFunc(configured.servers, func(a netip.Addr) bool {
		return !slices.Contains(effective.servers, a)
	})

	switch {
	case applies && complete && !insp.Live:
		return []observe.Reading{configured.reading(insp)}
	case problem != nil:
		return []observe.Reading{observe.Unreadable(problem, "network", "nameservers")}
	case applies && (complete || notInEffect):
		return []observe.Reading{configured.reading(insp).WithRunning(effective.reading(insp).Value, effective.source)}
	}

	return []observe.Reading{effective.reading(insp)}
}

// reading returns the name servers as the value of network.nameservers. The IPv6 servers normally come first. If the
// spec lists exactly these servers in the order of the host's files, that order is kept instead.
func (all nameservers) reading(insp observe.Inspector) observe.Reading {
	// Specs conventionally list IPv6 first, but a spec that uses the order of the files must not drift.
	equal := func(a netip.Addr, s string) bool {
		declared, _ := netip.ParseAddr(s)
		return a == declared
	}

	if !slices.EqualFunc(all.servers, insp.Spec.Strings("network", "nameservers"), equal) {
		slices.SortStableFunc(all.servers, func(a, b netip.Addr) int { return family(a) - family(b) })
	}

	var value any // nil means that the field is absent
	if len(all.servers) > 0 {
		value = addressStrings(all.servers)
	}

	r := observe.Found(value, all.source, "network", "nameservers")
	r.Hint = all.hint
	return r
}

// nameservers holds a list of name servers, the files that the list came from, and a hint for the user on how to change
// the servers.
type nameservers struct {
	servers []netip.Addr
	source  string
	hint    string
}

func findNameservers(insp observe.Inspector) (nameservers, *drift.Unknown) {
	used, unused, problem := dnsOptions(insp)
	if problem != nil {
		return nameservers{}, problem
	}

	file := insp.ReadFile("/etc/resolv.conf")
	noFile := file.Absent() || (!file.OK() && file.Problem.Kind == drift.Offline)
	if !file.OK() && (!noFile || len(used) == 0) {
		return nameservers{}, file.Problem
	}

	named, odd := resolvers(file.Source, file.Text)
	first := min(len(named), maxServers)
	used = append(used, named[:first]...)
	source := sources(used)

	if problem := ambiguous(used); problem != nil {
		return nameservers{}, problem
	}

	hints := []string{unused, odd, ignoredServersHint(file.Source, named[first:])}
	servers, local := split(addressesOf(used))
	switch {
	case len(servers) > 0 && len(local) > 0:
		hints = append(hints, fmt.Sprintf("%s also names %s, a local resolver with unknown upstream servers",
			file.Source, addressStrings(local)[0]))
		return nameservers{servers, source, joinHints(hints)}, nil
	case len(servers) > 0 || len(local) == 0:
		hints = append(hints, writtenBy(file.Source, resolvConfManager(insp, "/etc/resolv.conf", file.Text)))
		return nameservers{servers, source, joinHints(hints)}, nil
	case !slices.ContainsFunc(local, func(a netip.Addr) bool { return !isStub(a) }):
		return upstream(insp, file.Source, local[0])
	}

	return nameservers{}, observe.Unknownf(drift.Unsupported,
		"%s names only %s, a local resolver with unknown upstream servers",
		file.Source, addressStrings(local)[0])
}

// upstream returns the name servers to which systemd-resolved forwards queries. source (the path of
// resolv.conf) and stub (the address of systemd-resolved in that file) are used only in error
// messages.
func upstream(insp observe.Inspector, source string, stub netip.Addr) (nameservers, *drift.Unknown) {
	file := insp.ReadFile(upstreams)
	switch {
	case file.OK():
		named, _ := resolvers(file.Source, file.Text)
		servers, _ := split(addressesOf(named)) // unlike libc, systemd-resolved uses more than three servers
		return nameservers{servers, file.Source, writtenBy(file.Source, "systemd-resolved")}, nil
	case file.Absent():
		kind := drift.Absent
		if !insp.Live {
			kind = drift.Offline
		}

		return nameservers{}, observe.Unknownf(kind,
			"%s names %v, the address of systemd-resolved, but %s, "+
				"where systemd-resolved lists its servers at run time, is not present",
			source, stub, file.Source)
	}

	return nameservers{}, file.Problem
}

// split separates the addresses of remote name servers from those of local resolvers, and removes duplicates.
func split(all []netip.Addr) (servers, local []netip.Addr) {
	for _, a := range all {
		list := &servers
		if a.Unmap().IsLoopback() || a.IsUnspecified() { // resolvers treat 0.0.0.0 as the local host
			list = &local
		}
		if !slices.Contains(*list, a) {
			*list = append(*list, a)
		}
	}

	return servers, local
}

func family(a netip.Addr) int {
	if a.Is4() {
		return 1
	}
	return 0
}

// dnsOptions returns the servers in the dns-nameservers options of interfaces(5), in file order. These options take
// effect only if a program such as resolvconf(8) passes them to the resolver. If no such program is installed,
// dnsOptions returns no servers, and a hint that says why.
func dnsOptions(insp observe.Inspector) (found []server, hint string, problem *drift.Unknown) {
	statements, problem := loadStanzas(insp)
	if problem != nil {
		return nil, "", problem
	}

	for _, s := range statements {
		if s.Words[0] != "iface" {
			continue
		}

		for _, option := range s.Options {
			if option[0] != "dns-nameservers" && option[0] != "dns-nameserver" {
				continue
			}

			for _, word := range option[1:] {
				if a, ok := readServer(s.Source, word); ok {
					found = append(found, a)
				}
			}
		}
	}

	if len(found) == 0 {
		return nil, "", nil
	}

	// Look for a program that applies dns-nameservers: the resolvconf command (from resolvconf, openresolv or systemd),
	// or ifupdown's script for systemd-resolved.
	installed, problem := insp.Exists("/sbin/resolvconf", "/usr/sbin/resolvconf", "/etc/network/if-up.d/resolved")
	if problem != nil {
		return nil, "", problem
	}
	if !installed {
		return nil, fmt.Sprintf("dns-nameservers in %s has no effect: no resolvconf is installed", found[0].source), nil
	}

	if err := conf.CheckStanzas(statements); err != nil {
		return nil, "", observe.Unknownf(drift.Malformed, "%v", err)
	}

	return found, "", nil
}

// resolvConfManager returns the name of the program that generates a resolv.conf, given the file's path and content.
// The program is recognized by the target of the symlink or by the comments in the file. The result is "" if no program
// is recognized, in which case the file may be hand-written.
func resolvConfManager(insp observe.Inspector, name, text string) string {
	target := insp.ResolveLinks(name)
	var comments strings.Builder
	for line := range strings.Lines(text) {
		line = strings.Trim(line, conf.Whitespace)
		if strings.HasPrefix(line, "#") || strings.HasPrefix(line, ";") {
			comments.WriteString(strings.ToLower(line) + "\n")
		}
	}

	writers := []struct {
		name string
		dir  string
		mark string
	}{
		{"systemd-resolved", "/run/systemd/resolve/", "managed by man:systemd-resolved"},
		{"resolvconf", "/run/resolvconf/", "resolvconf"},
		{"NetworkManager", "/run/NetworkManager/", "generated by networkmanager"},
		{"connman", "/run/connman/", "generated by connection manager"},
		{"dhcpcd", "/run/dhcpcd/", "generated by dhcpcd"},
		{"tailscale", "/run/tailscale/", "generated by tailscale"},
	}
	for _, w := range writers {
		if strings.HasPrefix(target, w.dir) || strings.Contains(comments.String(), w.mark) {
			return w.name
		}
	}

	return ""
}

func writtenBy(source, program string) string {
	if program == "" {
		return ""
	}
	return fmt.Sprintf("%s is written by %s: change the servers in that program's configuration", source, program)
}

// sources returns a comma-separated list of the files that the servers came from.
func sources(servers []server) string {
	var files []string
	for _, s := range servers {
		if !slices.Contains(files, s.source) {
			files = append(files, s.source)
		}
	}

	return strings.Join(files, ", ")
}

// joinHints joins hints and skips empty ones.
func joinHints(hints []string) string {
	return strings.Join(slices.DeleteFunc(hints, func(hint string) bool { return hint == "" }), "; ")
}

func addressStrings(addresses []netip.Addr) []string {
	words := make([]string, len(addresses))
	for i, a := range addresses {
		words[i] = a.String()
	}

	return words
}
