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
	base   string // the hash; "" for the whole network
	suffix string // see hashSuffix
}

// hashSuffix marks the hash of a network that lacks the fields of later capability versions. It makes
// an upgraded agent fetch the whole network.
func hashSuffix(capability int) string {
	switch {
	case capability < clusterapi.Version2:
		return "-v1"
	case capability < clusterapi.Version3:
		return "-v2"
	default:
		return ""
	}
}

// forOldAgent returns a copy without what an agent before capability version 3 would refuse. Such an
// agent only serves the first TCP port of each service.
func forOldAgent(network clusterapi.Network, capability int) *clusterapi.Network {
	if network.Delta != nil {
		network.Delta = new(*network.Delta)
		network.Delta.Addresses = nil
	}

	services := make(map[string]clusterapi.Endpoints, len(network.Services))

	for name, endpoints := range network.Services {
		known := clusterapi.Endpoints{VIP: endpoints.VIP, Replicas: endpoints.Replicas}
		if capability >= clusterapi.Version2 {
			known.Standby = endpoints.Standby
			known.Kernel = endpoints.Kernel
		}

		switch {
		case endpoints.VIP.Port() != 0:
			services[name] = known
		case network.Delta != nil: // an earlier service with this name may have had a port
			network.Delta.Removed = append(slices.Clip(network.Delta.Removed), name)
		}
	}

	network.Services = services
	network.Hash += hashSuffix(capability)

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
	_, form, isReduced := strings.Cut(beat.NetworkHash, "-")
	upgraded := isReduced && "-"+form != hashSuffix(beat.Capability)

	return beat.Network != f.position || upgraded
}

// since returns what a node with the given version lacks. It is safe for concurrent use.
func (f *networkFeed) since(hash string, capability int) section {
	suffix := hashSuffix(capability)
	key := sectionKey{base: strings.TrimSuffix(hash, suffix), suffix: suffix}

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

		if suffix != "" {
			network = forOldAgent(*network, capability)
		}

		return newSection(network)
	}))

	return cached.(func() section)()
}
