// Package isolation decides which jails may connect to each other, on one host and across a cluster. It does no I/O.
//
// The jail manager and the agent keep a [Policy] up to date through a driver's [Enforce] function. The driver compiles
// the Policy to [Rules], and turns those into nftables or pf rules.
//
// A connection between two nodes must pass the policies of both. Each node has exact knowledge of its own jails. So if
// one of the two policies is outdated, it may refuse too much, but no forbidden connection gets through.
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
// firewall rules are derived from it. Copies of a Policy share its maps and slices, so replace them instead of
// modifying them in place.
type Policy struct {
	// Jails holds this host's jails, by name. A jail that is not listed can neither reach other jails nor be reached by
	// them.
	Jails map[string]Jail `json:"jails,omitempty"`

	// BackendJails and BackendServices name the backends of this host's Ingresses.
	BackendJails    []string `json:"backendJails,omitempty"`
	BackendServices []string `json:"backendServices,omitempty"`

	// Subnet is this node's part of the cluster's address range. On a host without a cluster, Subnet and the following
	// fields are zero.
	Subnet netip.Prefix `json:"subnet,omitzero"`

	// Groups holds the addresses of all jails in the cluster, grouped by application and networks. A jail on another
	// node that is in no group is treated as having the zero Access.
	Groups map[string]clusterapi.Group `json:"groups,omitempty"`

	// Services holds the services with a virtual IP, by name.
	Services map[string]Service `json:"services,omitempty"`
}

// A Jail is a jail of this host as the firewall sees it: its address, its application and its networks.
type Jail struct {
	Address netip.Prefix   `json:"address"`
	Access  apijail.Access `json:"access,omitzero"`

	// Metadata allows the jail to connect to the apijail.MetadataRanges.
	Metadata bool `json:"metadata,omitempty"`
}

// A Service is a virtual IP as the firewall sees it. A jail may connect to it if the jail may connect to the service's
// replicas.
type Service struct {
	VIP    netip.Addr     `json:"vip"`
	Access apijail.Access `json:"access,omitzero"`
}

// Enforce calls change to edit the Policy of a host, and loads the result into the firewall, where it remains until a
// reboot. The change also applies to connections that are already established. Enforce is safe for concurrent use. It
// may call change again with a scratch Policy, so change should have no side effects.
type Enforce func(ctx context.Context, change func(*Policy)) error

// SetJail adds or replaces a jail. It removes any other jail that has the same address.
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

// RemoveJail removes a jail. It does nothing if the policy has no such jail.
func (p *Policy) RemoveJail(name string) {
	p.Jails = maps.Clone(p.Jails)
	delete(p.Jails, name)
}

// SetCluster stores this node's subnet, and what the control plane has sent about the cluster: the addresses of all
// jails, grouped by application and networks, and the virtual IPs of the services.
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

// Internal returns the addresses of the jails whose networks are all internal, by jail name. As in Docker, a network
// that one jail declares as internal is also internal for every other jail that joins it.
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
