package isolation

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	apijail "github.com/tlspu/keel/api/jail"
)

// Refusals lists the destinations to which the firewall has recently refused connections, by the address of the jail
// that tried. Each list is sorted.
type Refusals map[netip.Addr][]Refusal

// A Refusal is a destination to which the firewall has refused a jail's connection.
type Refusal struct {
	Address netip.Addr
	// InCluster is true if Address is in the address range of the cluster's jails.
	InCluster bool
}

// Explain describes the refused connections of the named jail that the current policy still forbids, and says how to
// allow them. It gives at most three reasons, and returns "" if there are none.
func (p *Policy) Explain(name string, refusals Refusals) string {
	const maxReasons = 3

	var reasons []string

	for _, refusal := range refusals[p.Jails[name].Address.Addr()] {
		reason := p.explain(name, refusal)
		if reason != "" && !slices.Contains(reasons, reason) {
			reasons = append(reasons, reason)
		}

		if len(reasons) == maxReasons {
			break
		}
	}

	return strings.Join(reasons, "; ")
}

func (p *Policy) explain(name string, refusal Refusal) string {
	client := p.Jails[name]
	description, server := p.find(refusal)

	switch {
	case client.Access.Ingress:
		return "" // nginx tried a backend that had just been removed
	case description != "" && Allows(client.Access, server):
		return ""
	case description != "":
		return fmt.Sprintf("isolation refused its connection to %s: %s", description, remedy(client.Access, server))
	case refusal.InCluster:
		return "" // most likely the former address of a jail that has moved or was replaced
	case p.Internal()[name].IsValid():
		return fmt.Sprintf("isolation refused its connection to %s: add this jail to a network that is not internal",
			refusal.Address)
	case apijail.IsMetadataAddress(refusal.Address) && !client.Metadata:
		return fmt.Sprintf("isolation refused its connection to the metadata service %s: add %s to the agent's --allow-metadata",
			refusal.Address, cmp.Or(client.Access.Application, name))
	default:
		return ""
	}
}

func remedy(client, server apijail.Access) string {
	switch client.Application {
	case "":
		return "add " + cmp.Or(server.Networks...) + " to this jail's network.networks"
	case server.Application:
		return "add both to a common network"
	default:
		return "add " + client.Application + " to the allowFrom of that destination"
	}
}

// find identifies the destination of a connection that the firewall has refused. It returns a
// description such as "jail db", and that destination's access rules. The description is empty if
// the address belongs to no known jail or Service.
func (p *Policy) find(refusal Refusal) (description string, access apijail.Access) {
	address := refusal.Address

	for name, jail := range p.Jails {
		if jail.Address.Addr() == address {
			return "jail " + name, jail.Access
		}
	}

	for name, service := range p.Services {
		if service.VIP == address {
			return "service " + name, service.Access
		}
	}

	if !refusal.InCluster || p.Subnet.Contains(address) {
		return "", access
	}

	for _, group := range p.Groups {
		if _, found := slices.BinarySearchFunc(group.Addresses, address, netip.Addr.Compare); found {
			return fmt.Sprintf("%s of %s", address, cmp.Or(group.Access.Application, "no application")), group.Access
		}
	}

	return "", access
}

// String describes the jail's part of the policy, for keel diff.
func (j Jail) String() string {
	parts := []string{fmt.Sprintf("%s of %s", j.Address, cmp.Or(j.Access.Application, "no application"))}

	add := func(label string, names []string) {
		if len(names) > 0 {
			parts = append(parts, label+" "+strings.Join(names, " "))
		}
	}

	add("networks", j.Access.Networks)
	add("internal", j.Access.InternalNetworks)
	add("open to", j.Access.AllowFrom)

	if j.Metadata {
		parts = append(parts, "reaches metadata")
	}

	return strings.Join(parts, ", ")
}
