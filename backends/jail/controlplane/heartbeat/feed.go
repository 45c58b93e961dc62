package heartbeat

import (
	"slices"
	"strings"
	"sync"

	"github.com/tlspu/keel/api/clusterapi"
)

const maxNetworkVersions = 128

// A networkFeed serves one version of the network, as a delta for nodes that have a recent one.
// Versions are identified by content, so a new leader need not resend an unchanged network.
type networkFeed struct {
	position clusterapi.Position
	versions []version // oldest first
	sections sync.Map  // of func() section, by sectionKey
}

type sectionKey struct {
	base     string // the hash; "" for the whole network
	version1 bool
}

// version1Suffix marks the hash of a network that lacks the fields of later capability versions. It
// makes an upgraded agent fetch the whole network.
const version1Suffix = "-v1"

// forVersion1 returns a copy without what an agent of capability version 1 would refuse.
func forVersion1(network clusterapi.Network) *clusterapi.Network {
	services := make(map[string]clusterapi.Endpoints, len(network.Services))
	for name, endpoints := range network.Services {
		services[name] = clusterapi.Endpoints{VIP: endpoints.VIP, Replicas: endpoints.Replicas}
	}

	network.Services = services
	network.Hash += version1Suffix

	return &network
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

// hasNewsFor reports whether a node lacks this version, in the form that its agent understands.
func (f *networkFeed) hasNewsFor(beat clusterapi.Heartbeat) bool {
	upgraded := beat.Capability >= clusterapi.Version2 && strings.HasSuffix(beat.NetworkHash, version1Suffix)

	return beat.Network != f.position || upgraded
}

// since returns what a node with the given version lacks. It is safe for concurrent use.
func (f *networkFeed) since(hash string, capability int) section {
	key := sectionKey{base: hash, version1: capability < clusterapi.Version2}
	if key.version1 {
		key.base = strings.TrimSuffix(hash, version1Suffix)
	}

	if cached, exists := f.sections.Load(key); exists {
		return cached.(func() section)()
	}

	latest := f.versions[len(f.versions)-1]
	base := slices.IndexFunc(f.versions, func(v version) bool { return v.network.Hash == key.base })
	if base < 0 {
		key.base = ""
	}

	cached, _ := f.sections.LoadOrStore(key, sync.OnceValue(func() section {
		network := latest.network
		if base >= 0 {
			network = latest.since(f.versions[base])
		}

		if key.version1 {
			network = forVersion1(*network)
		}

		return newSection(network)
	}))

	return cached.(func() section)()
}
