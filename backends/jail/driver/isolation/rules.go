package isolation

import (
	"net/netip"
	"slices"

	apijail "github.com/tlspu/keel/api/jail"
)

// A Zone is a group in which every client may connect to every server, such as one network of a Compose application.
// With zones, the number of firewall rules grows with the number of jails, and not with the number of pairs of jails.
type Zone string

const (
	// Unaffiliated is the zone of the jails that belong to no application. It implicitly includes every address on
	// another node that is not in Rules.Known.
	Unaffiliated Zone = "unaffiliated"

	backends       Zone = "backends"        // the backends of this host's Ingress
	otherIngresses Zone = "other-ingresses" // Ingresses on other nodes, which restrict them to their backends
)

func sharedZones(access apijail.Access) (zones []Zone) {
	if access.Application == "" {
		zones = append(zones, Unaffiliated)
	}

	for _, network := range access.Networks {
		zones = append(zones, Zone("network-"+network))
	}

	return zones
}

func openTo(application string) Zone { return Zone("open-to-" + application) }

func clientZones(access apijail.Access) []Zone {
	if access.Application == "" {
		return sharedZones(access)
	}

	return append(sharedZones(access), openTo(access.Application))
}

func serverZones(access apijail.Access) []Zone {
	zones := sharedZones(access)
	for _, application := range access.AllowFrom {
		zones = append(zones, openTo(application))
	}

	return zones
}

// Allows reports whether a client jail may connect to a server jail, because they share a zone. It does not cover the
// additional right of an Ingress to reach its backends.
func Allows(client, server apijail.Access) bool {
	served := serverZones(server)

	return slices.ContainsFunc(clientZones(client), func(zone Zone) bool { return slices.Contains(served, zone) })
}

// Rules are a [Policy] compiled to zones and lists of addresses, which a driver turns into nftables or pf rules. The
// rules apply to a packet before its virtual IP is translated to a replica's address. They never restrict the hosts
// themselves. The lists of addresses are in no particular order.
type Rules struct {
	// Jails holds the permissions of this host's jails, by address.
	Jails map[netip.Addr]Permissions

	// Servers lists, for each zone, the virtual IPs and the jails on any node that accept connections in that zone.
	// RemoteClients lists the jails on other nodes that may open connections in it.
	Servers       map[Zone][]netip.Addr
	RemoteClients map[Zone][]netip.Addr

	// Known lists the addresses of all jails and virtual IPs in the Policy.
	Known []netip.Addr
}

// Permissions say whom one jail may connect to, who may connect to it, and whether it may reach the internet and the
// cloud's metadata service. Other jails are given as zones, such as one network of a Compose application.
type Permissions struct {
	ClientIn []Zone // the jail may connect to the Servers of these zones
	ServerIn []Zone // the RemoteClients of these zones may connect to the jail

	Internal bool // outside its zones, the jail may reach only the cluster's DNS server
	Metadata bool // the jail may reach the apijail.MetadataRanges
}

// Rules compiles the policy to the rules for this host.
func (p *Policy) Rules() Rules {
	rules := Rules{
		Jails:         make(map[netip.Addr]Permissions, len(p.Jails)),
		Servers:       map[Zone][]netip.Addr{},
		RemoteClients: map[Zone][]netip.Addr{},
	}

	internal := p.Internal()

	for name, jail := range p.Jails {
		rules.addJail(jail, internal[name].IsValid())
	}

	for _, service := range p.Services {
		rules.addServers(service.Access, service.VIP)
	}

	// Skip this node's own addresses in the groups, because the control plane's view of them may be outdated.
	for _, group := range p.Groups {
		rules.addRemote(group.Access, slices.DeleteFunc(slices.Clone(group.Addresses), p.Subnet.Contains))
	}

	rules.Servers[backends] = p.backendAddresses()

	return rules
}

func (p *Policy) backendAddresses() (addresses []netip.Addr) {
	for _, name := range p.BackendJails {
		addresses = append(addresses, p.Jails[name].Address.Addr())
	}

	for _, name := range p.BackendServices {
		addresses = append(addresses, p.Services[name].VIP)
	}

	return slices.DeleteFunc(addresses, func(address netip.Addr) bool { return !address.IsValid() })
}

func (r *Rules) addJail(jail Jail, internal bool) {
	permissions := Permissions{
		ClientIn: clientZones(jail.Access),
		ServerIn: append(serverZones(jail.Access), otherIngresses),
		Internal: internal,
		Metadata: jail.Metadata && !internal,
	}

	if jail.Access.Ingress {
		permissions.ClientIn = append(permissions.ClientIn, backends)
	}

	r.Jails[jail.Address.Addr()] = permissions
	r.addServers(jail.Access, jail.Address.Addr())
}

func (r *Rules) addRemote(access apijail.Access, addresses []netip.Addr) {
	zones := clientZones(access)
	if access.Ingress {
		zones = append(zones, otherIngresses)
	}

	for _, zone := range zones {
		r.RemoteClients[zone] = append(r.RemoteClients[zone], addresses...)
	}

	r.addServers(access, addresses...)
}

func (r *Rules) addServers(access apijail.Access, addresses ...netip.Addr) {
	for _, zone := range serverZones(access) {
		r.Servers[zone] = append(r.Servers[zone], addresses...)
	}

	r.Known = append(r.Known, addresses...)
}
