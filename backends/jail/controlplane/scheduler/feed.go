package scheduler

import (
	"slices"
	"sync"

	"github.com/tlspu/keel/api/clusterapi"
)

// A networkFeed serves one version of the network, as a delta for nodes that have a recent one.
// Versions are identified by content, so a new leader need not resend an unchanged network.
type networkFeed struct {
	position clusterapi.Position
	versions []version // oldest first
	sections sync.Map  // of func() section, by the hash of the base; "" for the whole network
}

type version struct {
	*clusterapi.Network
	routes digest
}

// since skips the comparison of routes that are known to be equal.
func (v version) since(base version) *clusterapi.Network {
	from, to := *base.Network, *v.Network
	if v.routes == base.routes {
		from.Routes, to.Routes = nil, nil
	}
	return to.Since(&from)
}

// A section is a network or a delta, which is encoded on first use.
type section struct {
	*clusterapi.Network
	json func() []byte
}

func newSection(n *clusterapi.Network) section {
	return section{n, sync.OnceValue(func() []byte { return encode(n) })}
}

const maxNetworkVersions = 128

// next returns the feed for a new version. f may be nil.
func (f *networkFeed) next(v version) *networkFeed {
	var recent []version
	if f != nil {
		recent = f.versions[max(0, len(f.versions)-maxNetworkVersions):]
	}
	return &networkFeed{position: v.Position, versions: append(slices.Clip(recent), v)}
}

// since returns what a node with the given version lacks. It is safe for concurrent use.
func (f *networkFeed) since(hash string) section {
	get, ok := f.sections.Load(hash)
	if !ok {
		latest, base := f.versions[len(f.versions)-1], slices.IndexFunc(f.versions, func(v version) bool { return v.Hash == hash })
		compute := func() section { return newSection(latest.since(f.versions[base])) }
		if base < 0 {
			hash, compute = "", func() section { return newSection(latest.Network) }
		}
		get, _ = f.sections.LoadOrStore(hash, sync.OnceValue(compute))
	}
	return get.(func() section)()
}
