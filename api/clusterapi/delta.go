package clusterapi

import (
	"maps"
	"net/netip"
	"reflect"
	"slices"
)

// A Delta marks a [Report], [Assignments] or [Network] message as containing only changes, and
// lists what was removed. In such a message, the maps Jails, Routes, Services and Groups hold only
// new and changed items. All other fields are complete.
type Delta struct {
	Removed       []string       `json:"removed,omitempty"` // the names of removed jails or services
	RemovedRoutes []netip.Prefix `json:"removedRoutes,omitempty"`
	// RemovedReplicas lists the replicas that were removed from each service. In a delta, Endpoints.Replicas contains
	// only the added replicas.
	RemovedReplicas map[string][]netip.AddrPort `json:"removedReplicas,omitempty"`
	// Addresses holds the changed elements of Endpoints.Addresses, by service name and replica index. In a delta,
	// Endpoints.Addresses itself is empty.
	Addresses map[string]map[int]netip.Addr `json:"addresses,omitempty"`
	// LeftGroups has an entry for each changed group, which lists the addresses that left the group. In a delta,
	// Group.Addresses contains only the added addresses. A group that ends up without addresses is deleted.
	LeftGroups map[string][]netip.Addr `json:"leftGroups,omitempty"`
}

// Since returns a delta: a Report that holds only what has changed since the base report.
func (r Report) Since(base *Report) *Report {
	r.Delta = new(Delta)
	r.Jails, r.Delta.Removed = diff(base.Jails, r.Jails, deepEqual)
	return &r
}

// Merge applies a delta (see [Report.Since]) to the base report, and returns the complete report. It does not modify
// the base. If the receiver is already a complete report, Merge ignores the base.
func (r Report) Merge(base *Report) *Report {
	if r.Delta != nil {
		r.Jails = merge(base.Jails, r.Jails, r.Delta.Removed)
		r.Delta = nil
	}

	return &r
}

// Since returns a delta, which holds only what has changed since the base assignments.
func (a Assignments) Since(base *Assignments) *Assignments {
	a.Delta = new(Delta)
	a.Jails, a.Delta.Removed = diff(base.Jails, a.Jails, sameAssignment)
	return &a
}

// Merge applies a delta to the base assignments, and returns the complete assignments. See [Report.Merge].
func (a Assignments) Merge(base *Assignments) *Assignments {
	if a.Delta != nil {
		a.Jails = merge(base.Jails, a.Jails, a.Delta.Removed)
		a.Delta = nil
	}

	return &a
}

// Since returns a delta, which holds only what has changed since the base network.
func (n Network) Since(base *Network) *Network {
	n.Delta = &Delta{RemovedReplicas: map[string][]netip.AddrPort{}, Addresses: map[string]map[int]netip.Addr{}}
	n.Routes, n.Delta.RemovedRoutes = diff(base.Routes, n.Routes, func(a, b NodeRoute) bool { return a == b })

	n.Groups, n.Delta.LeftGroups = groupsSince(base.Groups, n.Groups)

	n.Services, n.Delta.Removed = diff(base.Services, n.Services, Endpoints.Equal)
	for name, endpoints := range n.Services {
		before := base.Services[name].Replicas
		after := endpoints.Replicas

		n.Delta.RemovedReplicas[name] = subtract(before, after)
		endpoints.Replicas = subtract(after, before)

		n.Delta.Addresses[name] = changedAddresses(base.Services[name].Addresses, endpoints.Addresses)
		endpoints.Addresses = nil
		n.Services[name] = endpoints
	}

	return &n
}

// Merge applies a delta to the base network, and returns the complete network. See [Report.Merge].
func (n Network) Merge(base *Network) *Network {
	if n.Delta == nil {
		return &n
	}

	services := merge(base.Services, nil, n.Delta.Removed)
	for name, endpoints := range n.Services {
		kept := subtract(services[name].Replicas, n.Delta.RemovedReplicas[name])
		endpoints.Replicas = append(kept, endpoints.Replicas...)
		slices.SortFunc(endpoints.Replicas, netip.AddrPort.Compare)
		endpoints.Addresses = mergeAddresses(services[name].Addresses, n.Delta.Addresses[name])
		services[name] = endpoints
	}

	n.Routes = merge(base.Routes, n.Routes, n.Delta.RemovedRoutes)
	n.Services = services
	n.Groups = mergeGroups(base.Groups, n.Groups, n.Delta.LeftGroups)
	n.Delta = nil

	return &n
}

// Equal reports whether two Endpoints have the same settings, and the same addresses in the same order.
func (e Endpoints) Equal(other Endpoints) bool {
	sameService := e.VIP == other.VIP && e.Kernel == other.Kernel && e.Access.Equal(other.Access) &&
		equal(e.OtherPorts, other.OtherPorts) && equal(e.Aliases, other.Aliases)

	return sameService && equal(e.Replicas, other.Replicas) && equal(e.Standby, other.Standby) &&
		equal(e.Addresses, other.Addresses)
}

// equal is slices.Equal with a shortcut for slices that share their backing array. Most slices are shared between two
// consecutive versions of a Network.
func equal[T comparable](a, b []T) bool {
	shared := len(a) > 0 && len(a) == len(b) && &a[0] == &b[0]

	return shared || slices.Equal(a, b)
}

// AddressOf returns the IP address of the replica with the given index, or the zero value if the address is unknown.
func (e Endpoints) AddressOf(index int) netip.Addr {
	return addressAt(e.Addresses, index)
}

func addressAt(addresses []netip.Addr, index int) netip.Addr {
	if index < 0 || index >= len(addresses) {
		return netip.Addr{}
	}

	return addresses[index]
}

func changedAddresses(before, after []netip.Addr) map[int]netip.Addr {
	changed := map[int]netip.Addr{}

	for index := range max(len(before), len(after)) {
		if address := addressAt(after, index); address != addressAt(before, index) {
			changed[index] = address
		}
	}

	return changed
}

func mergeAddresses(base []netip.Addr, changed map[int]netip.Addr) []netip.Addr {
	if len(changed) == 0 {
		return base
	}

	byIndex := maps.Collect(slices.All(base))
	maps.Copy(byIndex, changed)

	return AddressList(byIndex)
}

// AddressList converts a map from replica index to address into a slice for [Endpoints.Addresses].
func AddressList(byIndex map[int]netip.Addr) (list []netip.Addr) {
	for index, address := range byIndex {
		if index < 0 || !address.IsValid() {
			continue
		}

		if index >= len(list) {
			list = append(list, make([]netip.Addr, index+1-len(list))...)
		}

		list[index] = address
	}

	return list
}

// subtract returns the elements of the first slice that are not in the second. Each element of the second slice cancels
// at most one element of the first. Both slices must be sorted.
func subtract[T interface{ Compare(T) int }](a, b []T) (rest []T) {
	for _, address := range a {
		i, found := slices.BinarySearchFunc(b, address, T.Compare)
		if found {
			b = b[i+1:]
		} else {
			rest = append(rest, address)
		}
	}

	return rest
}

// sameAssignment reports whether two assignments are equal. Most assignments point to the same document in two
// consecutive versions, and are then compared without the cost of reflection.
func sameAssignment(a, b Assignment) bool {
	sameVersion := a.Generation == b.Generation && a.Recreate == b.Recreate && a.Withheld == b.Withheld
	if !sameVersion || !slices.Equal(a.Volumes, b.Volumes) {
		return false
	}

	hasSecrets := len(a.Secrets.Values)+len(a.Secrets.Logins)+len(b.Secrets.Values)+len(b.Secrets.Logins) > 0
	if hasSecrets && !deepEqual(a.Secrets, b.Secrets) {
		return false
	}

	return a.Jail == b.Jail || deepEqual(a.Jail, b.Jail)
}

func deepEqual[V any](a, b V) bool { return reflect.DeepEqual(a, b) }

func diff[K comparable, V any](from, to map[K]V, equal func(a, b V) bool) (changed map[K]V, removed []K) {
	changed = map[K]V{}
	for key, value := range to {
		if old, ok := from[key]; !ok || !equal(old, value) {
			changed[key] = value
		}
	}

	for key := range from {
		if _, ok := to[key]; !ok {
			removed = append(removed, key)
		}
	}

	return changed, removed
}

func merge[K comparable, V any](base, changed map[K]V, removed []K) map[K]V {
	merged := make(map[K]V, len(base))
	maps.Copy(merged, base)
	maps.Copy(merged, changed)

	for _, key := range removed {
		delete(merged, key)
	}

	return merged
}
