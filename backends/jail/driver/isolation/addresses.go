package isolation

import (
	"net/netip"

	apijail "github.com/tlspu/keel/api/jail"
)

// Owners maps each jail IP address to the application that used it last. Keel avoids giving an
// address to a different application, because clients with outdated information may still send it
// traffic that is meant for the former owner.
type Owners map[netip.Addr]string

// Choose picks an address in subnet for a jail of the given application. It returns the lowest free address that was
// never used, or was last used by the same application. Failing that, it returns the lowest free address. The result is
// false if no address is free.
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

// Vacated returns the addresses that jails have given up between the old policy and the new one. A jail gives up its
// address when it is removed, or changes its address or its application. A driver must clear the flows of these
// addresses, so that their next owner does not inherit them.
func Vacated(before, after Policy) (vacated []netip.Addr) {
	for name, jail := range before.Jails {
		next := after.Jails[name]
		if next.Address != jail.Address || next.Access.Application != jail.Access.Application {
			vacated = append(vacated, jail.Address.Addr())
		}
	}

	return vacated
}
