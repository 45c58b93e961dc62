package clusterclient

import (
	"crypto/ecdh"
	"crypto/rand"

	"github.com/tlspu/keel/api/clusterapi"
)

// A TunnelKey is the private WireGuard key of a node. It is stored in the same file as the key of the node's
// certificate, so that both keys are replaced after a leak.
type TunnelKey []byte

func newTunnelKey() TunnelKey {
	key, _ := ecdh.X25519().GenerateKey(rand.Reader) // the system's generator does not fail
	return key.Bytes()
}

// Public returns the public key, or "" if the private key is missing or damaged.
func (k TunnelKey) Public() clusterapi.TunnelKey {
	key, err := ecdh.X25519().NewPrivateKey(k)
	if err != nil {
		return ""
	}

	return clusterapi.NewTunnelKey(key.PublicKey().Bytes())
}
