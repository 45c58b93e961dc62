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
	"github.com/tlspu/keel/test/support/nodetest"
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
	f := &dirFixture{Fixture: nodetest.NewFixture(t), clock: now}
	dir := t.TempDir()
	f.settings = *Command().Settings().(*settings)
	f.settings.StabilityWindow = 0
	f.settings.Source = sourceDir
	f.settings.HostRoot = f.Env.Root
	f.settings.ConfigDir, f.settings.StateDir = filepath.Join(dir, "configs"), filepath.Join(dir, "var/state")
	if err := os.Mkdir(f.settings.ConfigDir, 0o755); err != nil {
		t.Fatal(err)
	}
	f.Env.Now = func() time.Time { return f.clock }
	f.Env.Out = &f.out
	f.Env.UID = os.Geteuid()
	f.Env.Log = slog.New(slog.NewTextHandler(&f.log, nil))
	return f
}

// pass makes one pass. The first one starts the agent.
func (f *dirFixture) pass(t *testing.T) {
	t.Helper()
	if f.agent == nil {
		a, err := newAgent(t.Context(), f.Env, f.settings)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = a.close(context.WithoutCancel(t.Context())) })
		f.agent = a
		f.loop = a.prepare(t.Context())
	}
	f.loop.Pass(t.Context())
}

// later advances the clock, with a pass every two seconds.
func (f *dirFixture) later(t *testing.T, d time.Duration) {
	t.Helper()
	for end := f.clock.Add(d); f.clock.Before(end); {
		f.clock = f.clock.Add(min(pollInterval, end.Sub(f.clock)))
		f.pass(t)
	}
}

// stop stops the agent. The next pass starts another.
func (f *dirFixture) stop(t *testing.T) {
	t.Helper()
	if err := f.agent.close(t.Context()); err != nil {
		t.Error(err)
	}
	f.agent = nil
}

// write writes a file of NodeConfigs with an older modification time.
func (f *dirFixture) write(t *testing.T, name, content string) {
	t.Helper()
	path := filepath.Join(f.settings.ConfigDir, name)
	if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
	old := f.clock.Add(-time.Minute)
	if err := os.Chtimes(path, old, old); err != nil {
		t.Fatal(err)
	}
}

func (f *dirFixture) remove(t *testing.T, name string) {
	t.Helper()
	if err := os.Remove(filepath.Join(f.settings.ConfigDir, name)); err != nil {
		t.Fatal(err)
	}
}

// status reads the status of a NodeConfig.
func (f *dirFixture) status(t *testing.T, name string) (s v1alpha1.NodeStatus) {
	t.Helper()
	data, err := os.ReadFile(filepath.Join(f.settings.StateDir, name+".json"))
	if err == nil {
		err = json.Unmarshal(data, &s)
	}
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// states lists the files in the directory of statuses.
func (f *dirFixture) states(t *testing.T) (names []string) {
	t.Helper()
	entries, err := os.ReadDir(f.settings.StateDir)
	if err != nil {
		t.Fatal(err)
	}
	for _, e := range entries {
		names = append(names, e.Name())
	}
	return names
}

// metrics returns the agent's metrics.
func (f *dirFixture) metrics(t *testing.T) string {
	t.Helper()
	response := httptest.NewRecorder()
	f.agent.metrics.Handler(f.Env.Log).ServeHTTP(response, httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/metrics", nil))
	return response.Body.String()
}

// observations returns how often the handler has observed since the last call.
func (f *dirFixture) observations() int64 { return f.Handler.Observations.Swap(0) }

// edit replaces a managed file by hand.
func (f *dirFixture) edit(t *testing.T, name, content string) {
	t.Helper()
	if err := os.WriteFile(filepath.Join(f.Env.Root, "etc", name), []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
}

func (f *dirFixture) content(t *testing.T, name string) string {
	t.Helper()
	data, err := os.ReadFile(filepath.Join(f.Env.Root, "etc", name))
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		t.Fatal(err)
	}
	return string(data)
}

// run runs the command like the CLI does.
func (f *dirFixture) run(t *testing.T) error {
	t.Helper()
	return Command().Run(t.Context(), f.Env, &f.settings)
}
