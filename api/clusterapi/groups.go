package clusterapi

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"net/netip"
	"slices"

	"github.com/tlspu/keel/api/jail"
)

// A Group lists the addresses of all jails in the cluster that have the same [jail.Access], such as the jails of one
// application on the same networks. Nodes build their firewall rules from the groups.
type Group struct {
	Access    jail.Access  `json:"access"`
	Addresses []netip.Addr `json:"addresses"` // in ascending order
}

// GroupKey returns the key under which [Network.Groups] lists the jails that have the given network rules. The key is a
// hash of those rules.
func GroupKey(access jail.Access) string {
	data, _ := json.Marshal(access) // cannot fail for plain data
	sum := sha256.Sum256(data)

	return hex.EncodeToString(sum[:16])
}

// groupsSince compares the current groups with the base groups. The first result holds each changed group with only the
// addresses that were added to it. The second result holds the addresses that were removed from each group.
func groupsSince(base, groups map[string]Group) (joined map[string]Group, left map[string][]netip.Addr) {
	joined, gone := diff(base, groups, func(a, b Group) bool { return equal(a.Addresses, b.Addresses) })
	left = map[string][]netip.Addr{}

	for key, group := range joined {
		left[key] = subtract(base[key].Addresses, group.Addresses)
		group.Addresses = subtract(group.Addresses, base[key].Addresses)
		joined[key] = group
	}

	for _, key := range gone {
		left[key] = base[key].Addresses
	}

	return joined, left
}

func mergeGroups(base, joined map[string]Group, left map[string][]netip.Addr) map[string]Group {
	if len(left) == 0 {
		return base
	}

	groups := merge(base, joined, nil)

	for key, addresses := range left {
		group := groups[key]
		group.Addresses = append(subtract(base[key].Addresses, addresses), joined[key].Addresses...)
		slices.SortFunc(group.Addresses, netip.Addr.Compare)
		groups[key] = group

		if len(group.Addresses) == 0 {
			delete(groups, key)
		}
	}

	return groups
}
