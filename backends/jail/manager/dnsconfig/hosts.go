// Package dnsconfig generates the files through which a jail resolves names: /etc/hosts and /etc/resolv.conf. The jail
// manager describes each jail as a [Jail]. It calls [WriteHosts] to maintain the hosts files, and [Jail.DNS] or
// [ResolvConf] to get a jail's resolver configuration.
package dnsconfig

import (
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/storage/rootfs"
)

// A Jail holds what is needed to write a jail's /etc/hosts and /etc/resolv.conf: its name, its address and its spec.
type Jail struct {
	Name    string
	Address netip.Prefix
	Spec    *apijail.Spec
}

func (j Jail) ip() string { return j.Address.Addr().String() }

// DeclaresNames reports whether the spec asks for anything in /etc/hosts.
func (j Jail) DeclaresNames() bool { return j.Spec.Network.Domain != "" || len(declaredHosts(j)) > 0 }

// PrivateHosts returns the content of an /etc/hosts that lists only the jail's own names, and no other jails.
func (j Jail) PrivateHosts() string {
	lines := slices.Concat(loopbackHosts(), declaredHosts(j), []string{j.ip() + " " + j.Name})

	return strings.Join(lines, "\n") + "\n"
}

// SharedHosts returns the host path of the jail's /etc/hosts, which WriteHosts maintains in the given directory. Jails
// that see the same names share one file.
func (j Jail) SharedHosts(dir string) string { return dir + "/" + viewOf(j).fileName() }

// A hostsView holds the settings that decide which names a jail sees. Jails with equal views share one hosts file.
type hostsView struct {
	bridge   string
	domain   string
	networks string // separated by spaces
	own      string // the lines from the jail's own spec
}

func viewOf(jail Jail) hostsView {
	spec := jail.Spec

	return hostsView{
		bridge:   cmp.Or(spec.Network.Bridge, apijail.DefaultBridge),
		domain:   spec.Network.Domain,
		networks: strings.Join(spec.Network.Networks, " "),
		own:      strings.Join(declaredHosts(jail), "\n"),
	}
}

func (v hostsView) fileName() string {
	sum := sha256.Sum256([]byte(v.bridge + " " + v.domain + " " + v.own + "\x00" + v.networks))

	return fmt.Sprintf("%x", sum[:12])
}

// declaredHosts returns the lines of /etc/hosts for a jail's hostname and hostAliases.
func declaredHosts(jail Jail) (lines []string) {
	spec := jail.Spec
	if spec.Hostname != "" {
		lines = append(lines, jail.ip()+" "+spec.Hostname)
	}

	for _, alias := range spec.HostAliases {
		ip := alias.IP
		if ip == apijail.HostGateway {
			ip = apijail.Gateway(jail.Address).Addr().String()
		}

		for _, name := range alias.Hostnames {
			lines = append(lines, ip+" "+name)
		}
	}

	return lines
}

func loopbackHosts() []string { return []string{"127.0.0.1 localhost", "::1 localhost"} }

// lines returns the lines of the /etc/hosts file for the jails that have the network settings v. If
// a name is defined more than once, the first of these wins: the jail's own spec, an alias in the
// same domain, the name of a jail, an alias from another domain on a shared network.
func (v hostsView) lines(jails []Jail) []string {
	own := loopbackHosts()
	if v.own != "" {
		own = append(own, strings.Split(v.own, "\n")...)
	}

	networks := strings.Fields(v.networks)
	isShared := func(network string) bool { return slices.Contains(networks, network) }

	var aliases, foreign, names []string
	for _, jail := range jails {
		network := &jail.Spec.Network
		if cmp.Or(network.Bridge, apijail.DefaultBridge) != v.bridge {
			continue
		}

		names = append(names, jail.ip()+" "+jail.Name)

		for _, alias := range network.Aliases {
			switch {
			case network.Domain == v.domain:
				aliases = append(aliases, jail.ip()+" "+alias)
			case slices.ContainsFunc(network.Networks, isShared):
				foreign = append(foreign, jail.ip()+" "+alias)
			}
		}
	}

	return withOthers(withOthers(withOthers(own, aliases), names), foreign)
}

// withOthers appends the second list of hosts lines to the first list. It skips the names that the first list already
// defines.
func withOthers(first, others []string) []string {
	nameOf := func(line string) string {
		_, name, _ := strings.Cut(line, " ")
		return strings.ToLower(name)
	}

	taken := make(map[string]bool, len(first))
	for _, line := range first {
		taken[nameOf(line)] = true
	}

	return append(first, slices.DeleteFunc(others, func(line string) bool { return taken[nameOf(line)] })...)
}

// WriteHosts writes the hosts files for the given jails into dir. Set the complete argument if the list contains every
// jail of the host. WriteHosts then also deletes the unused files. Otherwise it keeps them, because an unlisted jail
// may use any file.
func WriteHosts(dir string, jails []Jail, complete bool) (err error) {
	views := map[hostsView]bool{}
	for _, jail := range jails {
		views[viewOf(jail)] = true
	}

	used := map[string]bool{}
	for view := range views {
		name := view.fileName()
		used[name] = true
		err = errors.Join(err, rootfs.UpdateHosts(dir+"/"+name, view.lines(jails)))
	}

	if err != nil || !complete {
		return err
	}

	return rootfs.PruneHosts(dir, func(name string) bool { return used[name] })
}
