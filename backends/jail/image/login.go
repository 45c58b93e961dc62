package image

import (
	"context"
	"encoding/json"
	"errors"
	"maps"
	"slices"
	"strings"

	"github.com/google/go-containerregistry/pkg/authn"
	"github.com/google/go-containerregistry/pkg/name"

	apijail "github.com/tlspu/keel/api/jail"
)

type loginsKey struct{}

// WithLogins returns a context in which Resolve, Ensure and Pull prefer these logins to those of the host.
func WithLogins(ctx context.Context, logins apijail.Logins) context.Context {
	return context.WithValue(ctx, loginsKey{}, logins)
}

func keychainOf(ctx context.Context) authn.Keychain {
	logins, _ := ctx.Value(loginsKey{}).(apijail.Logins)

	return authn.NewMultiKeychain(loginKeychain(logins), authn.DefaultKeychain)
}

// A loginKeychain only reads the key auths. Credential helpers would let a Secret run programs of the host.
type loginKeychain apijail.Logins

func (k loginKeychain) Resolve(target authn.Resource) (authn.Authenticator, error) {
	for _, text := range k {
		var config struct {
			Auths map[string]authn.AuthConfig `json:"auths"`
		}

		if json.Unmarshal(text, &config) != nil { // the error could quote a password
			return nil, errors.New("a login in imagePullSecrets is malformed: give it a username and a password")
		}

		for _, server := range slices.Sorted(maps.Keys(config.Auths)) {
			if registryOf(server) == target.RegistryStr() {
				return authn.FromConfig(config.Auths[server]), nil
			}
		}
	}

	return authn.Anonymous, nil
}

// registryOf returns the registry in a key of auths, such as https://index.docker.io/v1/, or "".
func registryOf(server string) string {
	server = strings.TrimPrefix(strings.TrimPrefix(server, "https://"), "http://")
	server, _, _ = strings.Cut(server, "/")

	registry, err := name.NewRegistry(server, name.StrictValidation)
	if err != nil {
		return ""
	}

	return registry.RegistryStr()
}
