package scheduler

import (
	"crypto/sha256"
	"crypto/subtle"
	"encoding/hex"
	"slices"
	"sync"

	"github.com/tlspu/keel/api/clusterapi"
)

// A networkFeed serves one version of the network, as a delta for nodes that have a recent one.
// Versions are identified by content, so a new leader need not resend an unchanged network.
type networkFeed struct {
	position clusterapi.Position
	versions []*clusterapi.Network // oldest first
	complete lazyNetwork
	deltas   map[string]lazyNetwork // by the hash of the base
}

// A lazyNetwork computes a section and its JSON on first use.
type lazyNetwork func() (*clusterapi.Network, []byte)

const maxNetworkVersions = 128

// next returns the feed for a new version. f may be nil.
func (f *networkFeed) next(n *clusterapi.Network) *networkFeed {
	next := &networkFeed{position: n.Position, deltas: map[string]lazyNetwork{}}
	if f != nil {
		next.versions = slices.Clone(f.versions[max(0, len(f.versions)-maxNetworkVersions):])
	}
	next.versions = append(next.versions, n)
	next.complete = sync.OnceValues(func() (*clusterapi.Network, []byte) { return n, encode(n) })
	for _, base := range next.versions {
		next.deltas[base.Hash] = sync.OnceValues(func() (*clusterapi.Network, []byte) {
			delta := n.Since(base)
			return delta, encode(delta)
		})
	}
	return next
}

func (f *networkFeed) since(hash string) (*clusterapi.Network, []byte) {
	if delta := f.deltas[hash]; delta != nil {
		return delta()
	}
	return f.complete()
}

// hashNetwork combines the hashes of all routes and services, regardless of their order.
func hashNetwork(n *clusterapi.Network) string {
	var total [16]byte
	var entry []byte
	add := func() {
		sum := sha256.Sum256(entry)
		subtle.XORBytes(total[:], total[:], sum[:])
	}
	for subnet, gateway := range n.Routes {
		entry = gateway.AppendTo(append(subnet.AppendTo(entry[:0]), 0))
		add()
	}
	for name, e := range n.Services {
		entry, _ = e.VIP.AppendBinary(append(append(entry[:0], name...), 0))
		for _, replica := range e.Replicas {
			entry, _ = replica.AppendBinary(entry)
		}
		add()
	}
	return hex.EncodeToString(total[:])
}
