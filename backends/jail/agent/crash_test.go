package agent

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"gopkg.in/yaml.v3"

	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/test/support/contract"
)

// requestOnce starts an agent that is killed by hook, sends it one request, and stops it.
func requestOnce(t *testing.T, dir, pattern, body string, hook drift.Hook) (res drift.Result) {
	t.Helper()
	s := testHostIn(t, dir)
	s.settings.hook = hook
	short, err := os.MkdirTemp("", "keel") // dir may be too long for a socket
	s.must(err)
	defer func() { _ = os.RemoveAll(short) }()
	s.settings.Socket = short + "/s"
	stop := s.start()
	defer stop()
	response := s.call(t.Context(), pattern, body)
	text, err := io.ReadAll(response.Body)
	s.must(err)
	var applied jailapi.Applied
	s.must(yaml.Unmarshal(text, &applied))
	res.Changed = applied.Changed
	if response.StatusCode != http.StatusOK && (response.StatusCode != http.StatusNotFound || !strings.HasPrefix(pattern, http.MethodDelete)) {
		res.Err = fmt.Errorf("%s: %s", response.Status, text)
	}
	return res
}

func emptyTestHost(t testing.TB, dir string) {
	s := testHostIn(t, dir)
	s.must(os.Mkdir(s.settings.StateDir, 0o700))
	s.must(inject(s.settings.stateSettings, "image", "base/x"))
}

// An agent that was killed while handling a PUT resumes from its record.
func TestCrash_put(t *testing.T) {
	contract.Crash(t, contract.Crashes{
		Setup: emptyTestHost,
		Run: func(_ context.Context, dir string, hook drift.Hook) drift.Result {
			return requestOnce(t, dir, "PUT /jails/web", doc("web", 5), hook)
		},
		Check: func(t testing.TB, dir string) { starts(t, dir, 1) },
		Steps: true,
	})
}

// TestCrash_delete: nothing is left but the volume.
func TestCrash_delete(t *testing.T) {
	contract.Crash(t, contract.Crashes{
		Setup: func(tb testing.TB, dir string) {
			emptyTestHost(tb, dir)
			if r := requestOnce(t, dir, "PUT /jails/web", doc("web", 5), nil); r.Err != nil {
				tb.Fatal(r.Err)
			}
		},
		Run: func(_ context.Context, dir string, hook drift.Hook) drift.Result {
			return requestOnce(t, dir, "DELETE /jails/web", "", hook)
		},
		Check: func(t testing.TB, dir string) {
			left, err := filepath.Glob(dir + "/state/*.jail.json")
			if err != nil || len(left) > 0 {
				t.Errorf("records %v, %v", left, err)
			}
			text, err := os.ReadFile(dir + "/state/memory.json")
			if err != nil || strings.Contains(string(text), "keel-web") || !strings.Contains(string(text), "tank/keel/volumes/web-data") {
				t.Errorf("%v, %s", err, text)
			}
		},
		Steps: true,
	})
}

// starts checks how often the command of the jail web was started.
func starts(t testing.TB, dir string, want int) {
	t.Helper()
	text, err := os.ReadFile(dir + "/state/run/keel-web/output")
	if n := strings.Count(string(text), "was started"); err != nil || n != want {
		t.Errorf("started %d times, want %d: %v\n%s", n, want, err, text)
	}
}
