package isolation

import (
	"net/netip"

	apijail "github.com/tlspu/keel/api/jail"
)

// Owners remembers which application has had each address last. A client, an Ingress or the relay of an unreachable node
// may still send there, so another application gets the address only when no other is free.
type Owners map[netip.Addr]string

// Choose returns the lowest suitable address of a subnet for a jail of an application, or false.
func (o Owners) Choose(subnet netip.Prefix, application string, isFree func(netip.Addr) bool) (netip.Addr, bool) {
	var secondHand netip.Addr

	first := apijail.Gateway(subnet).Addr().Next()
	for address := first; subnet.Contains(address.Next()); address = address.Next() {
		owner, wasUsed := o[address]

		switch {
		case !isFree(address):
		case !wasUsed || owner == application:
			return address, true
		case !secondHand.IsValid():
			secondHand = address
		}
	}

	return secondHand, secondHand.IsValid()
}

// Vacated returns the addresses that have lost their jail or their application. Whoever has one next must not inherit
// its flows.
func Vacated(before, after Policy) (vacated []netip.Addr) {
	for name, jail := range before.Jails {
		next := after.Jails[name]
		if next.Address != jail.Address || next.Access.Application != jail.Access.Application {
			vacated = append(vacated, jail.Address.Addr())
		}
	}

	return vacated
}
