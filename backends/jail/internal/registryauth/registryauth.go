// Package registryauth reads the credentials for image registries, in the format of Docker's config.json. The CLI calls
// [OfUser] to collect the user's logins, and package image pulls with a [Keychain].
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

// OfUser returns the current user's logins for the registries of the given images, in the format of Docker's
// config.json, or nil if there are none. It looks first where docker login stores them, and then in the home directory
// of the user who ran sudo. A login that cannot be read is omitted, because the image may not need one.
func OfUser(refs ...string) []byte {
	keychains := []authn.Keychain{authn.DefaultKeychain}

	if caller, err := user.Lookup(os.Getenv("SUDO_USER")); err == nil {
		config, _ := os.ReadFile(caller.HomeDir + "/.docker/config.json") // after an error, Resolve fails below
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

// A Keychain finds registry credentials in a list of config.json files. It reads only the key "auths", and ignores
// credential helpers, which would let a Secret run programs on the host.
type Keychain apijail.Logins

// Resolve implements [authn.Keychain]. It returns the first login that matches the registry, or anonymous access.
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

// registryOf returns the registry's host name from a key of "auths", such as https://index.docker.io/v1/. It returns ""
// if the key is invalid.
func registryOf(server string) string {
	server = strings.TrimPrefix(strings.TrimPrefix(server, "https://"), "http://")
	server, _, _ = strings.Cut(server, "/")

	registry, err := name.NewRegistry(server, name.StrictValidation)
	if err != nil {
		return ""
	}

	return registry.RegistryStr()
}
