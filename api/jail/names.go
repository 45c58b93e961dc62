package jail

import (
	"net/netip"
	"slices"

	"github.com/tlspu/keel/api/document"
)

// A HostAlias is an entry of the jail's /etc/hosts.
type HostAlias struct {
	IP        string   `json:"ip" yaml:"ip"`
	Hostnames []string `json:"hostnames" yaml:"hostnames"`
}

// HostGateway is a special value for the IP of a HostAlias. It stands for the host's address on the jail's bridge.
const HostGateway = "host-gateway"

func (HostAlias) fields() []field {
	return []field{
		{
			Key:         "ip",
			Description: "An IP address, or " + HostGateway + " for the address of the host on the jail's bridge.",
			Since:       1,
		},
		{
			Key:         "hostnames",
			Description: "The names of that address.",
			Since:       1,
			Schema:      hostnamesSchema(),
		},
	}
}

const (
	// hostnamePattern allows underscores, as resolvers and Compose do.
	hostnamePattern = `[A-Za-z0-9_][A-Za-z0-9_-]{0,62}(\.[A-Za-z0-9_][A-Za-z0-9_-]{0,62})*`

	maxHostname = 64  // HOST_NAME_MAX of Linux
	maxDNSName  = 253 // RFC 1035
	maxAliases  = 32
)

func hostnamesSchema() Schema {
	return Schema{"type": "array", "items": matching(hostnamePattern)}
}

// networkValidator checks the addresses, names and ports of a jail.
type networkValidator struct{ *validator }

// names validates a jail's host name, its network aliases and its additional entries in /etc/hosts.
func (v networkValidator) names(at document.Path, s *Spec) {
	if s.Hostname != "" {
		v.hostname(at.Key("hostname"), s.Hostname)
		v.require(len(s.Hostname) <= maxHostname, at.Key("hostname"), s.Hostname, "is longer than 64 characters")
	}

	for i, alias := range s.HostAliases {
		v.hostAlias(at.Key("hostAliases").Item(i), alias)
	}

	v.aliases(at.Key("network"), s.Network)
}

func (v networkValidator) hostAlias(at document.Path, alias HostAlias) {
	address, err := netip.ParseAddr(alias.IP)
	isAddress := err == nil && address.Zone() == ""

	v.require(isAddress || alias.IP == HostGateway, at.Key("ip"), alias.IP, "must be an IP address or "+HostGateway)
	v.require(len(alias.Hostnames) > 0, at.Key("hostnames"), "", "must list at least one name")

	for i, name := range alias.Hostnames {
		v.hostname(at.Key("hostnames").Item(i), name)
	}
}

func (v networkValidator) aliases(at document.Path, n Network) {
	if n.Domain != "" {
		v.check(BadName, at.Key("domain"), n.Domain, CheckName(n.Domain))
	}

	v.require(n.Domain != "" || len(n.Aliases) == 0, at.Key("aliases"), "",
		"needs a domain, because aliases are only valid within one: set network.domain")
	v.require(len(n.Aliases) <= maxAliases, at.Key("aliases"), "", "has more than 32 names")

	for i, alias := range n.Aliases {
		v.hostname(at.Key("aliases").Item(i), alias)
		v.require(!slices.Contains(n.Aliases[:i], alias), at.Key("aliases").Item(i), alias, "is declared twice")
	}
}

func (v networkValidator) hostname(at document.Path, name string) {
	valid := len(name) <= maxDNSName && matches(hostnamePattern, name)
	v.require(valid, at, name, "must be a host name of letters, digits, hyphens, underscores and dots")
}
