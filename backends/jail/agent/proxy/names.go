package proxy

import (
	"math/rand/v2"
	"net/netip"
	"strings"

	"github.com/tlspu/keel/api/clusterapi"
	apijail "github.com/tlspu/keel/api/jail"
)

// How long a client may cache an address, in seconds. A replica's address must expire from the caches before an update
// stops that replica.
const (
	vipTTL     = 5
	replicaTTL = 1
)

// maxAddresses keeps a response within one plain UDP packet, because some resolvers do not retry over TCP.
const maxAddresses = 12

// A nameRecord is the result of looking up a name in the cluster's DNS zone.
type nameRecord struct {
	exists    bool
	addresses []netip.Addr
	ttl       uint32
}

// sample returns up to maxAddresses of the record's addresses. Their order is random, because most clients only use the
// first address.
func (r nameRecord) sample() (chosen []netip.Addr) {
	order := rand.Perm(len(r.addresses))
	for _, i := range order[:min(len(order), maxAddresses)] {
		chosen = append(chosen, r.addresses[i])
	}

	return chosen
}

func indexAliases(services map[string]clusterapi.Endpoints) map[string][]string {
	owners := map[string][]string{}

	for name, service := range services {
		for _, alias := range service.Aliases {
			owners[alias] = append(owners[alias], name)
		}
	}

	return owners
}

// lookup resolves the name of a service, an alias or a replica. The name must not include the cluster's zone.
func (p *Proxy) lookup(name string) nameRecord {
	p.mu.RLock()
	defer p.mu.RUnlock()

	owners := p.aliases[name]
	if _, isService := p.config.Services[name]; isService {
		owners = []string{name}
	}

	if len(owners) == 0 {
		return p.lookupReplica(name)
	}

	record := nameRecord{exists: true, ttl: vipTTL}

	for _, owner := range owners {
		service := p.config.Services[owner]
		if service.Headless() {
			record.addresses = append(record.addresses, replicaAddresses(service)...)
			record.ttl = replicaTTL
		} else {
			record.addresses = append(record.addresses, service.VIP.Addr())
		}
	}

	return record
}

// replicaAddresses returns the addresses of a service's ready replicas. If no replica is ready, it returns the
// addresses of all replicas, because some programs exit if a name does not resolve at startup, although they would
// retry a failed connection.
func replicaAddresses(service clusterapi.Endpoints) (addresses []netip.Addr) {
	for _, replica := range service.Replicas {
		addresses = append(addresses, replica.Addr())
	}

	if len(addresses) > 0 {
		return addresses
	}

	for _, address := range service.Addresses {
		if address.IsValid() {
			addresses = append(addresses, address)
		}
	}

	return addresses
}

// lookupReplica resolves the name of a replica. It accepts web-0, and also web-0.web, which is the form that Kubernetes
// uses for a StatefulSet.
func (p *Proxy) lookupReplica(name string) nameRecord {
	replica, parent, hasParent := strings.Cut(name, ".")

	service, index, isReplica := apijail.SplitReplicaName(replica)
	if !isReplica || (hasParent && parent != service) {
		return nameRecord{}
	}

	address := p.config.Services[service].AddressOf(index)

	return nameRecord{exists: address.IsValid(), addresses: []netip.Addr{address}, ttl: replicaTTL}
}
