// Package registryauth reads the logins of image registries, in the format of Docker's config.json.
package registryauth

import (
	"encoding/json"
	"errors"
	"maps"
	"os"
	"os/user"
	"slices"
	"strings"

	"github.com/google/go-containerregistry/pkg/authn"
	"github.com/google/go-containerregistry/pkg/name"

	apijail "github.com/tlspu/keel/api/jail"
)

// OfUser returns what the user of this process has for the registries of some images, in the format of Docker's
// config.json, or nil. It looks where docker login writes, and then in the home of the user who has run sudo. A login
// that cannot be read is left out, because the image may need none.
func OfUser(refs ...string) []byte {
	keychains := []authn.Keychain{authn.DefaultKeychain}

	if caller, err := user.Lookup(os.Getenv("SUDO_USER")); err == nil {
		config, _ := os.ReadFile(caller.HomeDir + "/.docker/config.json") // Resolve fails then
		keychains = append(keychains, Keychain{config})
	}

	auths := map[string]*authn.AuthConfig{}

	for _, text := range refs {
		ref, err := name.ParseReference(text)
		if err != nil || apijail.IsBaseImage(text) {
			continue
		}

		found, err := authn.NewMultiKeychain(keychains...).Resolve(ref.Context())
		if err != nil || found == authn.Anonymous {
			continue
		}

		if auth, err := found.Authorization(); err == nil {
			auths[ref.Context().RegistryStr()] = auth
		}
	}

	if len(auths) == 0 {
		return nil
	}

	config, _ := json.Marshal(map[string]any{"auths": auths}) // plain data

	return config
}

// A Keychain only reads the key auths. Credential helpers would let a Secret run programs of the host.
type Keychain apijail.Logins

// Resolve implements [authn.Keychain]. The first login for a registry wins.
func (k Keychain) Resolve(target authn.Resource) (authn.Authenticator, error) {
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
