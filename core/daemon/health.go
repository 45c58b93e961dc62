package daemon

import (
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"time"
)

// maxReason is the maximum length of a reason in bytes.
const maxReason = 1024

func answer(w http.ResponseWriter, err error) {
	h := w.Header()
	h.Set("Content-Type", "text/plain; charset=utf-8")
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("Cache-Control", "no-store")
	text := "ok"
	if err != nil {
		w.WriteHeader(http.StatusServiceUnavailable)
		text = err.Error()
	}
	if len(text) > maxReason {
		text = strings.ToValidUTF8(text[:maxReason-len("…")], "") + "…"
	}
	_, _ = fmt.Fprintln(w, text) // the client may be gone
}

// Health is the state of an agent or controller for the kubelet's probes. The zero value is that of an
// agent that has just started. Its errors are visible to anybody who can reach the server.
// It is safe for concurrent use.
type Health struct {
	mu     sync.Mutex
	last   time.Time
	within time.Duration
	ready  bool
	why    error // why not ready, or what is wrong although ready
}

// Handler serves /healthz and /readyz: 200, or 503 with the reason as text.
func (h *Health) Handler(now func() time.Time) http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /healthz", func(w http.ResponseWriter, _ *http.Request) { answer(w, h.Alive(now())) })
	mux.HandleFunc("GET /readyz", func(w http.ResponseWriter, _ *http.Request) { answer(w, h.Ready()) })
	return mux
}

// Heartbeat records that the agent's loop runs at now and will call Turn again within the given
// time. Allow for long operations.
func (h *Health) Heartbeat(now time.Time, within time.Duration) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.last, h.within = now, within
}

// Alive returns an error if the loop has not called Turn in time: the process must be
// restarted.
func (h *Health) Alive(now time.Time) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.last.IsZero() {
		return errors.New("the reconcile loop has not begun")
	}
	if since := now.Sub(h.last); since > h.within {
		return fmt.Errorf("the reconcile loop stands still since %s, for %s; the limit is %s",
			h.last.UTC().Format(time.RFC3339), since.Round(time.Second), h.within)
	}
	return nil
}

// SetReady records whether the agent can manage the node, and what is wrong.
func (h *Health) SetReady(ready bool, why error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.ready, h.why = ready, why
}

// Ready returns an error if the agent cannot manage the node yet, or does not know
// whether its data is current.
func (h *Health) Ready() error {
	h.mu.Lock()
	defer h.mu.Unlock()
	if !h.ready && h.why == nil {
		return errors.New("the agent has just started")
	}
	return h.why
}
