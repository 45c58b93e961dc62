package nodeagent

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/test/nodetest"
)

// now is the initial time of the fake clock.
var now = time.Date(2026, 10, 15, 12, 0, 0, 0, time.UTC)

// A dirFixture is a host with an agent and a clock that the test sets.
type dirFixture struct {
	*nodetest.Fixture
	settings settings
	agent    *agent
	loop     *drift.Loop
	clock    time.Time
	out, log bytes.Buffer
}

func newDirFixture(t *testing.T) *dirFixture {
	w := &dirFixture{Fixture: nodetest.NewFixture(t), clock: now}
	dir := t.TempDir()
	w.settings = *Command().Settings().(*settings)
	w.settings.StabilityWindow = 0
	w.settings.Source = sourceDir
	w.settings.HostRoot = w.Env.Root
	w.settings.ConfigDir, w.settings.StateDir = filepath.Join(dir, "configs"), filepath.Join(dir, "var/state")
	if err := os.Mkdir(w.settings.ConfigDir, 0o755); err != nil {
		t.Fatal(err)
	}
	w.Env.Now = func() time.Time { return w.clock }
	w.Env.Out = &w.out
	w.Env.UID = os.Geteuid()
	w.Env.Log = slog.New(slog.NewTextHandler(&w.log, nil))
	return w
}

// pass makes one pass. The first one starts the agent.
func (w *dirFixture) pass(t *testing.T) {
	t.Helper()
	if w.agent == nil {
		a, err := newAgent(t.Context(), w.Env, w.settings)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = a.close(context.WithoutCancel(t.Context())) })
		w.agent = a
		w.loop = a.prepare(t.Context())
	}
	w.loop.Pass(t.Context())
}

// later advances the clock, with a pass every two seconds.
func (w *dirFixture) later(t *testing.T, d time.Duration) {
	t.Helper()
	for end := w.clock.Add(d); w.clock.Before(end); {
		w.clock = w.clock.Add(min(pollInterval, end.Sub(w.clock)))
		w.pass(t)
	}
}

// stop stops the agent. The next pass starts another.
func (w *dirFixture) stop(t *testing.T) {
	t.Helper()
	if err := w.agent.close(t.Context()); err != nil {
		t.Error(err)
	}
	w.agent = nil
}

// write writes a file of NodeConfigs with an older modification time.
func (w *dirFixture) write(t *testing.T, name, content string) {
	t.Helper()
	path := filepath.Join(w.settings.ConfigDir, name)
	if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
	old := w.clock.Add(-time.Minute)
	if err := os.Chtimes(path, old, old); err != nil {
		t.Fatal(err)
	}
}

func (w *dirFixture) remove(t *testing.T, name string) {
	t.Helper()
	if err := os.Remove(filepath.Join(w.settings.ConfigDir, name)); err != nil {
		t.Fatal(err)
	}
}

// status reads the status of a NodeConfig.
func (w *dirFixture) status(t *testing.T, name string) (s v1alpha1.NodeStatus) {
	t.Helper()
	data, err := os.ReadFile(filepath.Join(w.settings.StateDir, name+".json"))
	if err == nil {
		err = json.Unmarshal(data, &s)
	}
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// states lists the files in the directory of statuses.
func (w *dirFixture) states(t *testing.T) (names []string) {
	t.Helper()
	entries, err := os.ReadDir(w.settings.StateDir)
	if err != nil {
		t.Fatal(err)
	}
	for _, e := range entries {
		names = append(names, e.Name())
	}
	return names
}

// metrics returns the agent's metrics.
func (w *dirFixture) metrics(t *testing.T) string {
	t.Helper()
	response := httptest.NewRecorder()
	w.agent.metrics.Handler(w.Env.Log).ServeHTTP(response, httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/metrics", nil))
	return response.Body.String()
}

// observations returns how often the handler has observed since the last call.
func (w *dirFixture) observations() int64 { return w.Handler.Observations.Swap(0) }

// edit replaces a managed file by hand.
func (w *dirFixture) edit(t *testing.T, name, content string) {
	t.Helper()
	if err := os.WriteFile(filepath.Join(w.Env.Root, "etc", name), []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
}

func (w *dirFixture) content(t *testing.T, name string) string {
	t.Helper()
	data, err := os.ReadFile(filepath.Join(w.Env.Root, "etc", name))
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		t.Fatal(err)
	}
	return string(data)
}

// run runs the command like the CLI does.
func (w *dirFixture) run(t *testing.T) error {
	t.Helper()
	return Command().Run(t.Context(), w.Env, &w.settings)
}
