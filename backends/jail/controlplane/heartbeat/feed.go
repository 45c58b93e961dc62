package heartbeat

import (
	"slices"
	"sync"

	"github.com/tlspu/keel/api/clusterapi"
)

const maxNetworkVersions = 128

// A networkFeed serves one version of the network, as a delta for nodes that have a recent one.
// Versions are identified by content, so a new leader need not resend an unchanged network.
type networkFeed struct {
	position clusterapi.Position
	versions []version // oldest first
	sections sync.Map  // of func() section, by the hash of its base; "" for the whole network
}

type version struct {
	network *clusterapi.Network
	routes  digest
}

// since skips the comparison of routes that are known to be equal.
func (v version) since(base version) *clusterapi.Network {
	from := *base.network
	to := *v.network
	if v.routes == base.routes {
		from.Routes = nil
		to.Routes = nil
	}

	return to.Since(&from)
}

// A section is a network or a delta, which is encoded on first use.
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

// next returns the feed for a new version. f may be nil.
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

// since returns what a node with the given version lacks. It is safe for concurrent use.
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
