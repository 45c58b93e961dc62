package image

import (
	"context"
	"errors"
	"net/http"
	"slices"

	"github.com/google/go-containerregistry/pkg/authn"
	"github.com/google/go-containerregistry/pkg/v1/remote/transport"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/internal/registryauth"
)

type loginsKey struct{}

// WithLogins returns a context that carries registry logins for Resolve, Ensure and Pull. These logins take precedence
// over the logins that ctx already carries, and over the host's own.
func WithLogins(ctx context.Context, logins apijail.Logins) context.Context {
	return context.WithValue(ctx, loginsKey{}, slices.Concat(logins, loginsOf(ctx)))
}

func loginsOf(ctx context.Context) apijail.Logins {
	logins, _ := ctx.Value(loginsKey{}).(apijail.Logins)

	return logins
}

func keychainOf(ctx context.Context) authn.Keychain {
	return authn.NewMultiKeychain(registryauth.Keychain(loginsOf(ctx)), authn.DefaultKeychain)
}

func isDenied(err error) bool {
	refusal, ok := errors.AsType[*transport.Error](err)

	return ok && (refusal.StatusCode == http.StatusUnauthorized || refusal.StatusCode == http.StatusForbidden)
}
