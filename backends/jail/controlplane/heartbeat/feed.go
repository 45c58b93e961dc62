package heartbeat

import (
	"slices"
	"sync"

	"github.com/tlspu/keel/api/clusterapi"
)

const maxNetworkVersions = 128

// A networkFeed serves the latest version of the network, which is the cluster's routes and service endpoints. A node
// that has a recent version only gets a delta. Versions are identified by a hash of their content, so a new leader need
// not resend an unchanged network.
type networkFeed struct {
	position clusterapi.Position
	versions []version // oldest first
	sections sync.Map  // caches a func() section by the hash of the delta's base; "" for the whole network
}

type version struct {
	network *clusterapi.Network
	routes  digest
}

// since returns the routes and service endpoints that have changed between base and v.
func (v version) since(base version) *clusterapi.Network {
	from := *base.network
	to := *v.network
	if v.routes == base.routes {
		from.Routes = nil
		to.Routes = nil
	}

	return to.Since(&from)
}

// A section is the part of a heartbeat response that holds the routes and service endpoints: either all of them, or
// only the changes. It is encoded on first use.
type section struct {
	network *clusterapi.Network
	json    func() []byte
}

func newSection(network *clusterapi.Network) section {
	return section{
		network: network,
		json:    sync.OnceValue(func() []byte { return encode(network) }),
	}
}

// next returns a new feed that serves latest as the cluster's current routes and service endpoints.
// The new feed keeps the recent versions from f, which may be nil, so that nodes can be sent only
// what has changed.
func (f *networkFeed) next(latest version) *networkFeed {
	var recent []version
	if f != nil {
		recent = f.versions[max(0, len(f.versions)-maxNetworkVersions):]
	}

	return &networkFeed{
		position: latest.network.Position,
		versions: append(slices.Clip(recent), latest),
	}
}

// since returns the routes and service endpoints to send to a node that has the version with the
// given hash: only the changes if that version is still known, and otherwise everything. It is safe
// for concurrent use.
func (f *networkFeed) since(hash string) section {
	if cached, exists := f.sections.Load(hash); exists {
		return cached.(func() section)()
	}

	latest := f.versions[len(f.versions)-1]
	base := slices.IndexFunc(f.versions, func(v version) bool { return v.network.Hash == hash })
	if base < 0 {
		hash = ""
	}

	cached, _ := f.sections.LoadOrStore(hash, sync.OnceValue(func() section {
		network := latest.network
		if base >= 0 {
			network = latest.since(f.versions[base])
		}

		return newSection(network)
	}))

	return cached.(func() section)()
}
