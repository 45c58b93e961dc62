package dnsconfig

import (
	"cmp"
	"net/netip"
	"os"
	"slices"
	"strings"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/core/host"
)

// unboundForwardFile is the one file among the HostResolvers that is not a resolv.conf(5).
const unboundForwardFile = "/var/unbound/forward.conf"

// HostResolvers returns the paths of the files that list the host's name servers, in order of preference. A jail cannot
// reach a resolver on the host's loopback address, such as systemd-resolved or FreeBSD's local_unbound. The later files
// therefore list the upstream servers of those resolvers.
func HostResolvers() []string {
	return []string{"/etc/resolv.conf", "/run/systemd/resolve/resolv.conf", unboundForwardFile}
}

// ResolvConf returns the content of a jail's resolv.conf. It uses the given DNS configuration. If that is nil, it uses
// the first host file that lists a name server which a jail can reach. It returns "" if no file does.
func ResolvConf(dns *apijail.DNSConfig, hostFiles []string) (string, error) {
	if dns != nil {
		text := "nameserver " + strings.Join(dns.Nameservers, "\nnameserver ") + "\n"
		if len(dns.Searches) > 0 {
			text += "search " + strings.Join(dns.Searches, " ") + "\n"
		}

		return text, nil
	}

	var options string

	for _, file := range hostFiles {
		data, err := os.ReadFile(file)
		if err != nil && !host.IsMissing(err) {
			return "", err
		}

		text := string(data)
		if strings.HasSuffix(file, unboundForwardFile) {
			text = unboundForwarders(text) + options // unbound's file has no search domains; use those of resolv.conf
		}

		servers, ownOptions := usableResolvConf(text)
		options = cmp.Or(options, ownOptions)

		if servers != "" {
			return servers + ownOptions, nil
		}
	}

	return "", nil
}

// usableResolvConf returns the lines of a host's resolv.conf that also work in a jail.
func usableResolvConf(text string) (servers, options string) {
	for line := range strings.Lines(text) {
		words := strings.Fields(line)
		if len(words) < 2 {
			continue
		}

		switch words[0] {
		case "nameserver":
			if addr, _ := netip.ParseAddr(words[1]); addr.Is4() && !addr.IsLoopback() {
				servers += "nameserver " + words[1] + "\n"
			}
		case "search", "domain", "options":
			options += strings.Join(words, " ") + "\n"
		}
	}

	return servers, options
}

// unboundForwarders returns the forwarders for the root zone in an unbound.conf(5), as lines of resolv.conf. It returns
// "" if the host queries them over TLS, because a jail would send its queries unencrypted.
func unboundForwarders(text string) (servers string) {
	var zone string

	for line := range strings.Lines(text) {
		line, _, _ = strings.Cut(line, "#")
		key, value, _ := strings.Cut(strings.TrimSpace(line), ":")
		value = strings.Trim(value, " \t\"")

		switch {
		case key == "forward-zone", key == "name":
			zone = value
		case key == "forward-tls-upstream" && value == "yes":
			return ""
		case key == "forward-addr" && zone == ".":
			servers += "nameserver " + value + "\n"
		}
	}

	return servers
}

// DNS is the resolver configuration of one jail: the content of its resolv.conf, and the DNS server that the host runs
// for it, if any.
type DNS struct {
	ResolvConf string           // empty if the jail has no name server
	Resolver   *driver.Resolver // nil if the jail needs no resolver
}

// DNS returns the jail's resolv.conf, and the settings of the DNS server that the host must run for
// the jail, if any. Use it instead of ResolvConf on a host that can run such servers.
//
// A jail gets a server if it cannot reach the host's name servers, or if it belongs to an
// application, whose programs may not read /etc/hosts.
//
// hostsDir is where WriteHosts keeps its files. Pass "" for a cluster's jail, which uses the
// cluster's DNS server.
func (j Jail) DNS(hostsDir string, hostFiles []string) (DNS, error) {
	declared := cmp.Or(j.Spec.DNSConfig, &apijail.DNSConfig{})
	inApplication := j.Spec.Network.Domain != ""

	direct, err := ResolvConf(j.Spec.DNSConfig, hostFiles)
	if err != nil || (direct != "" && !inApplication) {
		return DNS{ResolvConf: direct}, err
	}

	isItself := func(server string) bool { return server == driver.ResolverIP }
	resolver := &driver.Resolver{Jail: j.Name, Servers: slices.DeleteFunc(slices.Clone(declared.Nameservers), isItself)}

	switch {
	case hostsDir != "":
		resolver.Hosts = j.SharedHosts(hostsDir)
	case direct != "":
		resolver.Domain = cmp.Or(declared.Searches...)

		return DNS{ResolvConf: direct, Resolver: resolver}, nil
	}

	if direct == "" && len(hostFiles) > 0 {
		data, _ := os.ReadFile(hostFiles[0]) // ResolvConf has just read this file, so it can only be missing
		direct = string(data)
	}

	_, options := usableResolvConf(direct)

	return DNS{ResolvConf: "nameserver " + driver.ResolverIP + "\n" + options, Resolver: resolver}, nil
}
