package daemon

import (
	"errors"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

var noon = time.Date(2026, 10, 15, 12, 0, 0, 0, time.UTC)

// quiet returns a log that goes to the test's output.
func quiet(t testing.TB) *slog.Logger { return slog.New(slog.NewTextHandler(t.Output(), nil)) }

// healthy returns the state of a working agent at noon.
func healthy() *Health {
	h := new(Health)
	h.Heartbeat(noon, time.Minute)
	h.SetReady(true, nil)
	return h
}

// because returns the state of an agent that is not ready, with its reason.
func because(reason string) *Health {
	h := healthy()
	h.SetReady(false, errors.New(reason))
	return h
}

func TestHealth_Handler(t *testing.T) {
	stuck := healthy()
	stuck.Heartbeat(noon.Add(-time.Hour), time.Minute)
	waiting := because(`no node "web-1": name it with node-name`)
	const still = "the reconcile loop has been stalled since 2026-10-15T11:00:00Z, for 1h0m0s; the limit is 1m0s\n"
	tests := []struct {
		name         string
		health       *Health
		method, path string
		want         int
		body         string
	}{
		{"alive", healthy(), "GET", "/healthz", 200, "ok\n"},
		{"ready", healthy(), "GET", "/readyz", 200, "ok\n"},
		{"with a query", healthy(), "GET", "/readyz?verbose", 200, "ok\n"},
		{"it has just started", new(Health), "GET", "/readyz", 503, "the agent has just started\n"},
		{"not alive", stuck, "GET", "/healthz", 503, still},
		{"not alive is another thing than not ready", stuck, "GET", "/readyz", 200, "ok\n"},
		{"not ready", waiting, "GET", "/readyz", 503, "no node \"web-1\": name it with node-name\n"},
		{"not ready is alive", waiting, "GET", "/healthz", 200, "ok\n"},
		{"a long reason is cut", because(strings.Repeat("ä", 1<<20)), "GET", "/readyz", 503, strings.Repeat("ä", 510) + "…\n"},
		{"no other path", healthy(), "GET", "/", 404, "404 page not found\n"},
		{"no metrics here", healthy(), "GET", "/metrics", 404, "404 page not found\n"},
		{"only reading", healthy(), "POST", "/healthz", 405, "Method Not Allowed\n"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			w := httptest.NewRecorder()
			tt.health.Handler(func() time.Time { return noon }).ServeHTTP(w, httptest.NewRequest(tt.method, tt.path, nil))
			body, err := io.ReadAll(w.Body)
			if err != nil {
				t.Fatal(err)
			}
			if diff := cmp.Diff(tt.body, string(body)); w.Code != tt.want || diff != "" {
				t.Errorf("got %d, want %d; body (-want +got):\n%s", w.Code, tt.want, diff)
			}
			if kind := w.Header().Get("Content-Type"); !strings.HasPrefix(kind, "text/plain") || w.Header().Get("X-Content-Type-Options") != "nosniff" && tt.want != http.StatusMethodNotAllowed {
				t.Errorf("headers: %v", w.Header())
			}
		})
	}
}

func TestHealth_Alive(t *testing.T) {
	turned := func(within time.Duration) *Health {
		p := &Health{}
		p.Heartbeat(noon.Add(-time.Hour), time.Second)
		p.Heartbeat(noon, within)
		return p
	}
	tests := []struct {
		name    string
		health  *Health
		at      time.Time
		wantErr string
	}{
		{"never turned", &Health{}, noon, "the reconcile loop has not started"},
		{"just now", turned(time.Minute), noon, ""},
		{"within its time", turned(time.Minute), noon.Add(time.Minute), ""},
		{"a long run", turned(time.Hour), noon.Add(59 * time.Minute), ""},
		{"a clock that was set back", turned(time.Minute), noon.Add(-time.Hour), ""},
		{"loop has been stalled since", turned(time.Minute), noon.Add(61 * time.Second),
			"the reconcile loop has been stalled since 2026-10-15T12:00:00Z, for 1m1s; the limit is 1m0s"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			got := ""
			if err := tt.health.Alive(tt.at); err != nil {
				got = err.Error()
			}
			if diff := cmp.Diff(tt.wantErr, got); diff != "" {
				t.Error(diff)
			}
		})
	}
}
