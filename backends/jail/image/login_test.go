package image

import (
	"fmt"
	"testing"

	"github.com/google/go-containerregistry/pkg/authn"
	"github.com/google/go-containerregistry/pkg/name"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/internal/registryauth"
)

func TestLogins_onlyGoToTheirRegistry(t *testing.T) {
	t.Setenv("DOCKER_CONFIG", t.TempDir())

	const login = `{"auths": {"https://registry.test/v1/": {"username": "a", "password": "hunter2"}}}`
	keychain := keychainOf(WithLogins(t.Context(), apijail.Logins{[]byte(login)}))

	for _, host := range []string{"registry.test", "registry.test:5000", "registry.test.evil", "my.registry.test", "registry.te"} {
		registry, err := name.NewRegistry(host)
		if err != nil {
			t.Fatal(err)
		}

		got, err := keychain.Resolve(registry)
		if err != nil || (got != authn.Anonymous) != (host == "registry.test") {
			t.Errorf("%s: got %v, %v", host, got, err)
		}
	}
}

func TestLogins_areNotQuoted(t *testing.T) {
	const want = "a login in imagePullSecrets is malformed: give it a username and a password"

	if _, err := (registryauth.Keychain{[]byte(`{"auths": hunter2}`)}).Resolve(name.Registry{}); fmt.Sprint(err) != want {
		t.Errorf("got %v", err)
	}
}
