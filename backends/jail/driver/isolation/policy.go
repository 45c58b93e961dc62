// Package isolation decides who may connect to whom among the jails of a host and of its cluster. It does no I/O:
// a driver turns the [Rules] of a [Policy] into those of its firewall.
//
// A connection between two nodes must pass the policies of both. Each knows its own jails for certain, so one
// outdated policy refuses too much, but lets nothing through.
package isolation

import (
	"context"
	"maps"
	"net/netip"
	"slices"

	"github.com/tlspu/keel/api/clusterapi"
	apijail "github.com/tlspu/keel/api/jail"
)

// A Policy lists the jails and virtual IPs that one host knows, each with its application and networks. The host's
// firewall rules are derived from it. Copies share its maps and lists, so those are replaced and never modified.
type Policy struct {
	// Jails holds this host's jails, by name. One that is missing reaches no other, and no other reaches it.
	Jails map[string]Jail `json:"jails,omitempty"`

	// BackendJails and BackendServices name the backends of this host's Ingresses.
	BackendJails    []string `json:"backendJails,omitempty"`
	BackendServices []string `json:"backendServices,omitempty"`

	// Subnet is this node's part of its cluster. It is zero on a single host, and so are the remaining fields.
	Subnet netip.Prefix `json:"subnet,omitzero"`

	// Groups holds the addresses of the whole cluster's jails, grouped by application and networks. A jail of another
	// node that is in none has the zero Access.
	Groups map[string]clusterapi.Group `json:"groups,omitempty"`

	// Services holds the services with a virtual IP, by name.
	Services map[string]Service `json:"services,omitempty"`
}

// A Jail is a jail of this host as the firewall sees it: its address, its application and its networks.
type Jail struct {
	Address netip.Prefix   `json:"address"`
	Access  apijail.Access `json:"access,omitzero"`

	// Metadata lets it reach the MetadataRanges.
	Metadata bool `json:"metadata,omitempty"`
}

// A Service is a virtual IP as the firewall sees it. A jail may connect to it if the jail may connect to the service's
// replicas.
type Service struct {
	VIP    netip.Addr     `json:"vip"`
	Access apijail.Access `json:"access,omitzero"`
}

// Enforce calls change to edit the Policy of a host, and loads the result into the firewall, where it lasts until a
// reboot. When it returns, the change applies to established connections too. It is safe for concurrent use. It may
// also try change on another Policy.
type Enforce func(ctx context.Context, change func(*Policy)) error

// SetJail adds or replaces a jail. Another that had its address is dropped.
func (p *Policy) SetJail(name string, jail Jail) {
	jails := make(map[string]Jail, len(p.Jails)+1)

	for otherName, other := range p.Jails {
		if other.Address.Addr() != jail.Address.Addr() {
			jails[otherName] = other
		}
	}

	jails[name] = jail
	p.Jails = jails
}

// RemoveJail removes a jail, if it is there.
func (p *Policy) RemoveJail(name string) {
	p.Jails = maps.Clone(p.Jails)
	delete(p.Jails, name)
}

// SetCluster takes in what the control plane has sent to the node with the given subnet.
func (p *Policy) SetCluster(subnet netip.Prefix, network clusterapi.Network) {
	p.Subnet = subnet
	p.Groups = network.Groups
	p.Services = map[string]Service{}

	for name, service := range network.Services {
		if !service.Headless() {
			p.Services[name] = Service{VIP: service.VIP.Addr(), Access: service.Access}
		}
	}
}

// Internal returns the addresses of the jails that have only internal networks, by name. As in Docker, a network
// is also internal for those who have merely joined it.
func (p *Policy) Internal() map[string]netip.Addr {
	isInternal := map[string]bool{}

	declare := func(access apijail.Access) {
		for _, network := range access.InternalNetworks {
			isInternal[network] = true
		}
	}

	for _, jail := range p.Jails {
		declare(jail.Access)
	}

	for _, group := range p.Groups {
		declare(group.Access)
	}

	leadsOut := func(network string) bool { return !isInternal[network] }
	internal := map[string]netip.Addr{}

	for name, jail := range p.Jails {
		if networks := jail.Access.Networks; len(networks) > 0 && !slices.ContainsFunc(networks, leadsOut) {
			internal[name] = jail.Address.Addr()
		}
	}

	return internal
}

// MetadataRanges returns where clouds hand out the credentials of a machine. Some serve DNS and NTP there too,
// which a driver leaves open.
func MetadataRanges() []netip.Prefix {
	return []netip.Prefix{
		netip.MustParsePrefix("169.254.0.0/16"),
		netip.MustParsePrefix("168.63.129.16/32"),   // Azure's WireServer
		netip.MustParsePrefix("100.100.100.200/32"), // Alibaba Cloud
	}
}
