package isolation

import (
	"net/netip"

	apijail "github.com/tlspu/keel/api/jail"
)

// Owners remembers which application has had each address last. A client, an Ingress or the relay of a silent node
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
