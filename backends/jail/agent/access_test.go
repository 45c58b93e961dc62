package agent

import (
	"crypto/x509"
	"crypto/x509/pkix"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/core/pki"
)

// A deadlineRecorder accepts deadlines, as a connection does.
type deadlineRecorder struct{ *httptest.ResponseRecorder }

func (deadlineRecorder) SetReadDeadline(time.Time) error  { return nil }
func (deadlineRecorder) SetWriteDeadline(time.Time) error { return nil }

// reachable returns the patterns whose handler a client reaches, out of all endpoints and an unlisted one.
func reachable(t *testing.T, listener func(map[string]handler) http.Handler, client *x509.Certificate) (reached []string) {
	handlers := map[string]handler{}

	for _, e := range append(jailapi.Endpoints(), jailapi.Endpoint{Pattern: "GET /unlisted"}) {
		handlers[e.Pattern] = func(_ http.ResponseWriter, r *http.Request) error {
			if _, limited := r.Context().Deadline(); limited != (e.Response == jailapi.Bounded) {
				t.Errorf("%s: has a timeout = %t", e.Pattern, limited)
			}

			reached = append(reached, e.Pattern)

			return nil
		}
	}

	server := listener(handlers)

	for _, pattern := range slices.Sorted(maps.Keys(handlers)) {
		method, path := jailapi.Expand(pattern, "x")

		r := httptest.NewRequest(method, "https://node"+path, nil)
		if client != nil {
			r.TLS.VerifiedChains = [][]*x509.Certificate{{client}}
		}

		w := deadlineRecorder{httptest.NewRecorder()}
		server.ServeHTTP(w, r)

		refused := w.Code == http.StatusForbidden || w.Code == http.StatusNotFound
		if refused == slices.Contains(reached, pattern) {
			t.Errorf("%s: status %d", pattern, w.Code)
		}
	}

	return reached
}

func allowedFor(callers jailapi.Callers) (patterns []string) {
	for _, e := range jailapi.Endpoints() {
		if e.Allows(callers) {
			patterns = append(patterns, e.Pattern)
		}
	}

	slices.Sort(patterns)

	return patterns
}

func TestListeners_serveWhatTheTableAllows(t *testing.T) {
	a := newAPIFixture(t, true).api

	certificate := func(role string, lifetime time.Duration) *x509.Certificate {
		return &x509.Certificate{
			Subject:   pkix.Name{Organization: []string{role}},
			PublicKey: pki.NewKey().Public(),
			NotAfter:  time.Now().Add(lifetime),
		}
	}

	tests := map[string]struct {
		listener func(map[string]handler) http.Handler
		client   *x509.Certificate
		want     []string
	}{
		"socket":         {a.local, nil, allowedFor(jailapi.Local)},
		"control plane":  {a.remote, certificate("controlplane", time.Hour), allowedFor(jailapi.ControlPlane)},
		"node":           {a.remote, certificate("node", time.Hour), []string{jailapi.SendVolume}},
		"expired":        {a.remote, certificate("controlplane", -time.Hour), nil},
		"operator":       {a.remote, certificate("operator", time.Hour), nil},
		"viewer":         {a.remote, certificate("viewer", time.Hour), nil},
		"no certificate": {a.remote, nil, nil},
	}

	for name, tt := range tests {
		if diff := cmp.Diff(tt.want, reachable(t, tt.listener, tt.client)); diff != "" {
			t.Errorf("%s (-want +got):\n%s", name, diff)
		}
	}
}

func TestHandlers_matchTheTable(t *testing.T) {
	want := allowedFor(jailapi.Local | jailapi.ControlPlane | jailapi.MoveTarget)
	got := slices.Sorted(maps.Keys(newAPIFixture(t, true).api.handlers(t.Context())))

	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("(-table +handlers):\n%s", diff)
	}
}
