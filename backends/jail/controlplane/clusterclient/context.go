package clusterclient

import (
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"strings"

	"github.com/tlspu/keel/api/clusterapi"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/pki"
	"github.com/tlspu/keel/core/report"
	"github.com/tlspu/keel/core/statefile"
)

// A Context holds the addresses of a cluster and the credentials of one node or user, like a kubeconfig. It is stored
// in the file that KEEL_CONTEXT names.
type Context struct {
	Name      string         `json:"name"`
	Servers   []string       `json:"servers"`
	Subnet    netip.Prefix   `json:"subnet,omitzero"`     // of a node
	Address   netip.AddrPort `json:"address,omitzero"`    // with which a node joined
	Token     string         `json:"token,omitempty"`     // fingerprint of the token that was redeemed
	TunnelKey TunnelKey      `json:"tunnelKey,omitempty"` // of a node
	pki.Credentials
}

func contextFormat() statefile.Format { return statefile.Format{Version: 1} }

// Save replaces the file atomically, unless a newer Keel wrote it. Only its owner can read it.
func (c Context) Save(ctx context.Context, path string) error {
	// An operator chooses the path, so symbolic links may lead anywhere.
	path, err := filepath.Abs(path)
	if err != nil {
		return err
	}

	root, err := host.OpenTree("/")
	if err != nil {
		return err
	}

	err = contextFormat().Save(ctx, root, path, c, host.Attr{Mode: new(fs.FileMode(0o600))})

	return errors.Join(err, root.Close())
}

// Load reads a credentials file, which may also be a pipe.
func Load(path string) (Context, error) {
	data, err := os.ReadFile(path)
	if err != nil {
		return Context{}, err
	}

	var loaded Context
	err = contextFormat().Decode(path, data, &loaded)
	if statefile.IsNewer(err) {
		return Context{}, err
	}

	if err != nil || len(loaded.Key) != ed25519.PrivateKeySize || len(loaded.Servers) == 0 {
		return Context{}, fmt.Errorf("%s is not a cluster context", path)
	}

	return loaded, nil
}

// Join redeems a token and saves the credentials at path. Repeating it has no effect. Only nodes
// describe their host.
func Join(
	ctx context.Context, path string, servers []string, token, name string, node clusterapi.NodeInfo,
) (Context, error) {
	caFingerprint, secret, wellFormed := strings.Cut(token, ".")
	if !wellFormed || len(servers) == 0 {
		return Context{}, report.Invalid(errors.New("joining needs --join and a --token from keel cluster token"))
	}

	tokenFingerprint := pki.Fingerprint([]byte(token))

	joining, err := Load(path)
	sameMember := pki.Fingerprint(joining.CA) == caFingerprint && joining.Name == name

	switch {
	case errors.Is(err, fs.ErrNotExist):
		joining.Key = pki.NewKey()
	case err != nil:
		return Context{}, err
	case joining.Token == tokenFingerprint:
		return joining, nil
	case joining.Certificate != nil && !sameMember:
		return Context{}, fmt.Errorf("%s belongs to another cluster or name: move it away first", path)
	}

	joining.Name = name
	joining.Servers = split(servers)
	joining.Address = node.Address

	if node.Address.IsValid() && joining.TunnelKey == nil {
		joining.TunnelKey = newTunnelKey()
	}

	joining.CA, err = fetchCA(ctx, joining.Servers, caFingerprint)
	if err != nil {
		return Context{}, err
	}

	// With the same key, a request whose response was lost can be repeated.
	if err := joining.Save(ctx, path); err != nil {
		return Context{}, err
	}

	grant, err := redeem(ctx, joining, node, secret)
	if err != nil {
		return Context{}, err
	}

	joining.Certificate = grant.Certificate
	joining.Subnet = grant.Subnet
	joining.Token = tokenFingerprint

	return joining, joining.Save(ctx, path)
}

// fetchCA tries the servers in turn, and returns the last error if all fail.
func fetchCA(ctx context.Context, servers []string, fingerprint string) (ca []byte, err error) {
	for _, server := range servers {
		ca, err = pki.FetchCA(ctx, server, fingerprint)
		if err == nil {
			break
		}
	}

	return ca, err
}

func redeem(ctx context.Context, joining Context, node clusterapi.NodeInfo, secret string) (grant clusterapi.IssuedCertificate, err error) {
	joining.Certificate = nil // it may have expired

	client := New(joining, "", jailapi.ResponseTimeout)
	defer client.Close()

	err = client.Call(ctx, jailapi.Join, "", clusterapi.JoinRequest{
		Secret:    secret,
		Name:      joining.Name,
		PublicKey: joining.PublicKey(),
		NodeInfo:  node,
		TunnelKey: joining.TunnelKey.Public(),
		Subnet:    joining.Subnet,
	}, &grant)

	return grant, err
}

// split also separates the addresses within one element, which commas divide.
func split(servers []string) []string {
	return strings.Split(strings.Join(servers, ","), ",")
}
