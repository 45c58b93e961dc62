package jail

import (
	"cmp"
	"net/netip"
	"slices"

	"github.com/tlspu/keel/api/document"
)

// Access is the part of a jail's document that the firewall needs: its application, its networks, and who else may
// connect to it. A jail that belongs to no application and declares no network has the zero value.
type Access struct {
	Application string `json:"application,omitempty"`

	// The following lists are sorted copies from the spec's Network.
	Networks         []string `json:"networks,omitempty"`
	InternalNetworks []string `json:"internalNetworks,omitempty"`
	AllowFrom        []string `json:"allowFrom,omitempty"`

	// Ingress is true for the IngressJail.
	Ingress bool `json:"ingress,omitempty"`
}

// Access returns the jail's application and network rules.
func (j *Jail) Access() Access {
	access := accessOf(j.Metadata, j.Spec.Network)
	access.Ingress = j.Metadata.Name == IngressJail

	return access
}

// Access returns the application and the network rules of the service's replicas.
func (s *Service) Access() Access { return accessOf(s.Metadata, s.Spec.Template.Network) }

func accessOf(metadata Metadata, network Network) Access {
	sorted := func(names []string) []string { return slices.Compact(slices.Sorted(slices.Values(names))) }

	access := Access{
		Application:      cmp.Or(metadata.Application(), network.Domain),
		Networks:         sorted(network.Networks),
		InternalNetworks: sorted(network.InternalNetworks),
		AllowFrom:        sorted(network.AllowFrom),
	}

	if access.Application != "" && len(access.Networks) == 0 {
		access.Networks = []string{access.Application + "_default"} // as Compose names it
	}

	return access
}

// Equal reports whether both values are the same. An empty list equals a nil list.
func (a Access) Equal(other Access) bool {
	sameNetworks := slices.Equal(a.Networks, other.Networks) && slices.Equal(a.InternalNetworks, other.InternalNetworks)

	return sameNetworks && a.Application == other.Application && a.Ingress == other.Ingress &&
		slices.Equal(a.AllowFrom, other.AllowFrom)
}

// IsZero reports whether a is the zero value, as for a jail that declares no application and no network rules.
func (a Access) IsZero() bool { return a.Equal(Access{}) }

// maxAccessSize is the maximum size of one jail's Access, in bytes. It limits the data about that jail that is sent to
// every node of a cluster.
const maxAccessSize = 8 << 10

// IsOversized reports whether the Access exceeds the size limit of 8 KiB. The Access of a valid document never does.
func (a Access) IsOversized() bool {
	const punctuation = len(`"",`)

	size := len(a.Application)
	for _, name := range slices.Concat(a.Networks, a.InternalNetworks, a.AllowFrom) {
		size += len(name) + punctuation
	}

	return size > maxAccessSize
}

// IsInternal reports whether the jail declares at least one network, and all of its networks are internal.
func (n Network) IsInternal() bool {
	leadsOut := func(name string) bool { return !slices.Contains(n.InternalNetworks, name) }

	return len(n.Networks) > 0 && !slices.ContainsFunc(n.Networks, leadsOut)
}

// MetadataRanges returns the addresses of the metadata services through which cloud providers hand out a machine's
// credentials. Some providers also serve DNS and NTP there, so a driver leaves those ports open.
func MetadataRanges() []netip.Prefix {
	return []netip.Prefix{
		netip.MustParsePrefix("169.254.0.0/16"),
		netip.MustParsePrefix("168.63.129.16/32"),   // Azure's WireServer
		netip.MustParsePrefix("100.100.100.200/32"), // Alibaba Cloud
	}
}

// IsMetadataAddress reports whether an address is in one of the [MetadataRanges].
func IsMetadataAddress(address netip.Addr) bool {
	return slices.ContainsFunc(MetadataRanges(), func(r netip.Prefix) bool { return r.Contains(address) })
}

func namesSchema() Schema { return Schema{"type": "array", "items": matching(domainPattern)} }

func (v networkValidator) access(at document.Path, s *Spec) {
	const badName = "must consist of letters, digits, hyphens, underscores and dots"

	n := s.Network
	network := at.Key("network")

	for i, name := range n.Networks {
		v.require(matches(domainPattern, name), network.Key("networks").Item(i), name, badName)
	}

	for i, name := range n.AllowFrom {
		v.require(matches(domainPattern, name), network.Key("allowFrom").Item(i), name, badName)
	}

	for i, name := range n.InternalNetworks {
		v.require(slices.Contains(n.Networks, name), network.Key("internalNetworks").Item(i), name,
			"must also be listed in networks")
	}

	v.require(!n.IsInternal() || len(s.Ports) == 0, at.Key("ports"), "",
		"cannot be published from internal networks: add a network that is not internal")
}

// accessSize checks that a document's application name and network rules together do not exceed maxAccessSize.
func (v networkValidator) accessSize(at document.Path, access Access) {
	v.require(!access.IsOversized(), at, "",
		"lists more than 8 KiB of network and application names: use fewer or shorter names")
}
