package proxy

import (
	"math/rand/v2"
	"net/netip"
	"strings"

	"github.com/tlspu/keel/api/clusterapi"
	apijail "github.com/tlspu/keel/api/jail"
)

// How long a client may cache an address, in seconds. That of a replica must expire before an update stops it.
const (
	vipTTL     = 5
	replicaTTL = 1
)

// maxAddresses keeps a response within one plain UDP packet, because some resolvers do not retry over TCP.
const maxAddresses = 12

// A nameRecord is what a name in the cluster's zone stands for.
type nameRecord struct {
	exists    bool
	addresses []netip.Addr
	ttl       uint32
}

// sample returns some addresses in random order, because most clients only use the first.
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

// lookup takes a name without the zone: that of a service, an alias, or that of a replica.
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

// replicaAddresses returns those of the ready replicas, or else all. Some programs exit if a name does not
// resolve when they start, although they would retry a connection.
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

// lookupReplica takes web-0, or web-0.web as for a StatefulSet of Kubernetes.
func (p *Proxy) lookupReplica(name string) nameRecord {
	replica, parent, hasParent := strings.Cut(name, ".")

	service, index, isReplica := apijail.SplitReplicaName(replica)
	if !isReplica || (hasParent && parent != service) {
		return nameRecord{}
	}

	address := p.config.Services[service].AddressOf(index)

	return nameRecord{exists: address.IsValid(), addresses: []netip.Addr{address}, ttl: replicaTTL}
}
