package state

import (
	"encoding/binary"
	"hash/fnv"
	"net/netip"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/api/jailapi"
)

// Ranges holds the cluster's IPv4 ranges for jails and for virtual IPs, which never change, and whether the traffic
// between nodes is encrypted.
type Ranges struct {
	ClusterCIDR netip.Prefix `json:"clusterCIDR"`        // each node gets a subnet from this range
	ServiceCIDR netip.Prefix `json:"serviceCIDR"`        // each service gets a virtual IP from this range
	Encrypted   bool         `json:"encrypted,omitzero"` // with WireGuard
}

// CheckNodeAddress rejects an address to which other nodes could not route.
func (r Ranges) CheckNodeAddress(address netip.AddrPort) error {
	ip := address.Addr()
	internal := r.ClusterCIDR.Contains(ip) || r.ServiceCIDR.Contains(ip)

	isOtherSpelling := ip.Is4In6() || ip.Zone() != ""

	if !ip.IsValid() || ip.IsUnspecified() || isOtherSpelling || internal {
		return jailapi.Invalid.Errorf(
			"node address %s must be an address outside cluster-cidr and service-cidr: set --advertise-addr", address)
	}

	if ip.Is6() && !r.Encrypted {
		return jailapi.Invalid.Errorf(
			"node address %s needs network: wireguard on the control plane: change that setting, "+
				"or give the node an IPv4 --advertise-addr", address)
	}

	return nil
}

// FreeSubnet returns an unused subnet for a new node. If the caller asks for a particular subnet, it returns that
// subnet or an error.
func (s *State) FreeSubnet(node string, wanted netip.Prefix) (netip.Prefix, error) {
	if holder := s.subnets[wanted]; holder != nil {
		return netip.Prefix{}, jailapi.Conflict.Errorf("the subnet %s belongs to node %s: %s", wanted, holder.Name, newKeyRemedy)
	}

	address, found := probe(s.ClusterCIDR, clusterapi.SubnetBits, node, func(address netip.Addr) bool {
		subnet := netip.PrefixFrom(address, clusterapi.SubnetBits)
		free := s.subnets[subnet] == nil && !subnet.Overlaps(s.ServiceCIDR)

		return free && (!wanted.IsValid() || subnet == wanted)
	})

	if !found {
		return netip.Prefix{}, jailapi.NoCapacity.Errorf(
			"cluster-cidr %s has no free subnet for node %s: remove an unused node", s.ClusterCIDR, node)
	}

	return netip.PrefixFrom(address, clusterapi.SubnetBits), nil
}

// FreeVIP returns a virtual IP for a new service.
func (s *State) FreeVIP(service string) (netip.Addr, error) {
	pool := s.ServiceCIDR
	used := map[netip.Addr]bool{
		pool.Addr():                 true,
		clusterapi.DNSAddress(pool): true,
	}
	for _, other := range s.Services {
		used[other.VIP] = true
	}

	vip, found := probe(pool, 32, service, func(address netip.Addr) bool {
		broadcast := !pool.Contains(address.Next())

		return !used[address] && !broadcast
	})

	if !found {
		return vip, jailapi.NoCapacity.Errorf("service-cidr %s has no free address: delete a service", pool)
	}

	return vip, nil
}

// probe finds a free block of addresses in a pool, and returns the block's first address. The bits argument is the
// prefix length of a block. A hash of the name selects the first block to try, and the search wraps around at the end
// of the pool.
func probe(pool netip.Prefix, bits int, name string, free func(netip.Addr) bool) (netip.Addr, bool) {
	hash := fnv.New32a()
	_, _ = hash.Write([]byte(name)) // a hash never fails

	blocks := uint32(1) << (bits - pool.Bits())
	base := binary.BigEndian.Uint32(pool.Addr().AsSlice())

	for attempt := range blocks {
		block := (hash.Sum32() + attempt) % blocks

		var octets [4]byte
		binary.BigEndian.PutUint32(octets[:], base+(block<<(32-bits)))

		if address := netip.AddrFrom4(octets); free(address) {
			return address, true
		}
	}

	return netip.Addr{}, false
}
