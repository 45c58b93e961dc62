package state

import (
	"crypto/sha256"
	"crypto/subtle"
	"maps"
	"net/netip"
	"slices"

	"github.com/tlspu/keel/api/clusterapi"
	apijail "github.com/tlspu/keel/api/jail"
)

// An AccessRecord stores the application and networks of each jail that a node has last reported. A new leader needs it
// for nodes that are unreachable: otherwise the firewalls of the other nodes would block their jails.
type AccessRecord struct {
	Jails map[netip.Addr]apijail.Access `json:"jails"`
}

// Groups tracks which application and networks the jail at each IP address belongs to. Nodes build
// their firewall rules from this data. A jail remains listed for as long as its node reports it, so
// that it keeps its connections while it shuts down.
type Groups struct {
	journal *Journal
	byNode  map[string]AccessRecord

	groups map[string]clusterapi.Group
	digest [sha256.Size]byte

	// private holds the keys of the groups that have changed since the last Publish. Those groups share no memory with
	// the published ones, so they can be modified in place.
	private map[string]bool
}

func newGroups(journal *Journal, records map[string]AccessRecord) *Groups {
	g := &Groups{journal: journal, byNode: map[string]AccessRecord{}, private: map[string]bool{}}
	for node, record := range records {
		g.index(node, record)
	}

	return g
}

// Publish returns the current groups of jail addresses for the nodes' firewalls, and a hash of them. The jails in a
// group have the same application and networks. The returned map is never modified afterwards.
func (g *Groups) Publish() (map[string]clusterapi.Group, [sha256.Size]byte) {
	clear(g.private)

	return g.groups, g.digest
}

// observe updates the firewall's groups of jail addresses from a node's report. It ignores addresses outside the node's
// own subnet.
func (g *Groups) observe(node *Node) {
	record := AccessRecord{Jails: map[netip.Addr]apijail.Access{}}

	for _, reported := range node.Report.Jails {
		if reported.Access == nil || reported.Access.IsOversized() {
			continue
		}

		if address, valid := node.addressOf(&reported); valid {
			record.Jails[address] = *reported.Access
		}
	}

	g.set(node.Name, record)
}

func (g *Groups) set(node string, record AccessRecord) {
	switch {
	case maps.EqualFunc(g.byNode[node].Jails, record.Jails, apijail.Access.Equal):
		return
	case len(record.Jails) == 0:
		g.journal.Delete(AccessPrefix + node)
	default:
		g.journal.Put(AccessPrefix+node, record)
	}

	g.index(node, record)
}

func (g *Groups) index(node string, record AccessRecord) {
	toggleDifference := func(jails, others map[netip.Addr]apijail.Access) {
		for address, access := range jails {
			if other, exists := others[address]; !exists || !other.Equal(access) {
				g.toggle(address, access)
			}
		}
	}

	toggleDifference(g.byNode[node].Jails, record.Jails)
	toggleDifference(record.Jails, g.byNode[node].Jails)

	g.byNode[node] = record
	if len(record.Jails) == 0 {
		delete(g.byNode, node)
	}
}

// toggle adds an address to the group of jails with the given application and networks. If the address is already in
// that group, toggle removes it.
func (g *Groups) toggle(address netip.Addr, access apijail.Access) {
	key := clusterapi.GroupKey(access)

	entry := sha256.Sum256(address.AppendTo([]byte(key)))
	subtle.XORBytes(g.digest[:], g.digest[:], entry[:])

	if len(g.private) == 0 {
		g.groups = maps.Collect(maps.All(g.groups))
	}

	addresses := g.groups[key].Addresses
	if !g.private[key] {
		addresses = slices.Clone(addresses)
		g.private[key] = true
	}

	if i, found := slices.BinarySearchFunc(addresses, address, netip.Addr.Compare); found {
		addresses = slices.Delete(addresses, i, i+1)
	} else {
		addresses = slices.Insert(addresses, i, address)
	}

	g.groups[key] = clusterapi.Group{Access: access, Addresses: addresses}
	if len(addresses) == 0 {
		delete(g.groups, key)
	}
}
