package agent

import (
	"context"
	"encoding/json"
	"net/http"
	"strconv"
	"strings"

	"gopkg.in/yaml.v3"

	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/internal/application"
	"github.com/tlspu/keel/backends/jail/manager"
)

// applicationHandlers serve the locks and the releases of the host's applications.
type applicationHandlers struct {
	locks    *application.Locks
	releases *manager.Releases
}

// lock also makes a command wait for a rollback, which continues after its client has released the lock.
func (h applicationHandlers) lock(ctx context.Context, w http.ResponseWriter, r *http.Request) error {
	if err := h.releases.CheckIdle(r.PathValue("name")); err != nil {
		return err
	}

	return h.locks.Serve(ctx, w, r)
}

// beginRelease returns when the client is gone or ctx is done.
func (h applicationHandlers) beginRelease(ctx context.Context, w http.ResponseWriter, r *http.Request) error {
	name := r.PathValue("name")

	set, err := readSet(w, r)
	if err != nil {
		return err
	}

	release, err := h.releases.Begin(r.Context(), name, set, r.URL.Query().Get("retry") == "true")
	if err != nil {
		return err
	}

	w.Header().Set("Content-Type", jailapi.JSON)
	_ = json.NewEncoder(&stream{w, http.NewResponseController(w)}).Encode(release) // a disconnect cancels the request

	select {
	case <-ctx.Done(): // the next agent finds the release incomplete
	case <-r.Context().Done():
		h.releases.Abandon(ctx, name, release.Number)
	}

	return nil
}

func (h applicationHandlers) getRelease(_ context.Context, r request) (int, any, error) {
	release, err := h.releases.Get(r.name)

	return http.StatusOK, release, err
}

func (h applicationHandlers) completeRelease(ctx context.Context, r request) (int, any, error) {
	release, err := h.releases.Complete(ctx, r.name)

	return http.StatusOK, release, err
}

func (h applicationHandlers) rollBack(ctx context.Context, r request) (int, any, error) {
	var wanted jailapi.Rollback
	if err := yaml.Unmarshal(r.body, &wanted); err != nil {
		return 0, nil, jailapi.Invalid.Errorf("the body is not a rollback: %v", err)
	}

	release, err := h.releases.RollBack(ctx, r.name, wanted.Failure)

	return http.StatusOK, release, err
}

// withinRelease implements [jailapi.ReleaseHeader].
func withinRelease(releases *manager.Releases, next http.Handler) http.Handler {
	return handler(func(w http.ResponseWriter, r *http.Request) error {
		if header := r.Header.Get(jailapi.ReleaseHeader); header != "" {
			name, digits, _ := strings.Cut(header, "/")

			number, err := strconv.Atoi(digits)
			if err != nil {
				return jailapi.Invalid.Errorf("the header %s must have the form APPLICATION/NUMBER", jailapi.ReleaseHeader)
			}

			leave, err := releases.Enter(name, number)
			if err != nil {
				return err
			}
			defer leave()
		}

		next.ServeHTTP(w, r)

		return nil
	})
}
