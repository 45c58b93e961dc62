package nodeconfig

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/test/support/contract"
	"github.com/tlspu/keel/test/support/nodetest"
)

// After a kill before or after any step no restart is lost. None is repeated, except
// when the kill hits the restarts themselves.
func TestTarget_killedAtEveryStep(t *testing.T) {
	t.Run("a first change", func(t *testing.T) { killed(t, "") })
	t.Run("a change while a restart is pending", func(t *testing.T) {
		killed(t, `{"formatVersion":1,"phase":"restarting","units":{"b.service":"00000000000000000000000000000001"}}`)
	})
	t.Run("a change that may have been made", func(t *testing.T) { killed(t, `{"formatVersion":1,"phase":"ensuring","units":{"b.service":""}}`) })
}

func killed(t *testing.T, journal string) {
	contract.Crash(t, contract.Crashes{
		Setup: func(t testing.TB, dir string) {
			s := systemdOf(dir)
			for _, unit := range []string{"a.service", "b.service"} {
				s.Add(t, unit, contract.SystemdUnit{Type: "simple"})
			}
			at := filepath.Join(dir, "root", JournalDir)
			if err := os.MkdirAll(at, 0o755); err != nil {
				t.Fatal(err)
			}
			if journal == "" {
				return
			}
			if err := os.WriteFile(filepath.Join(at, "one.json"), []byte(journal), 0o600); err != nil {
				t.Fatal(err)
			}
		},
		Run: func(ctx context.Context, dir string, hook drift.Hook) drift.Result {
			s := systemdOf(dir)
			env := plugin.Env{Root: filepath.Join(dir, "root"), Run: s, Handlers: nodetest.Handlers(nodetest.NewSetting())}
			applier, err := OpenApplier(env)
			if err != nil {
				return drift.Result{Err: err}
			}
			c := read(ctx, env, []plugin.Doc{nodetest.Document("one.yaml", settingDoc+services)}).configs[0]
			return drift.Ensure(ctx, applier.Target("one", c), drift.Options{Hook: hook, Lock: func(ctx context.Context) (func(), error) {
				return applier.Tree.Lock(ctx, "test")
			}})
		},
		Check: func(t testing.TB, dir string) {
			root := filepath.Join(dir, "root")
			if got, err := os.ReadFile(filepath.Join(root, "etc/one")); err != nil || string(got) != "new" {
				t.Errorf("content %q, %v", got, err)
			}
			if journals, err := os.ReadDir(filepath.Join(root, JournalDir)); err != nil || len(journals) != 0 {
				t.Errorf("journals %v, %v", journals, err)
			}
			s := systemdOf(dir)
			log := s.Log(t)
			restarts := slices.DeleteFunc(log, func(c string) bool { return c == "daemon-reload" })
			if diff := cmp.Diff([]string{"restart a.service", "restart b.service"}, restarts); diff != "" {
				t.Errorf("restarts (-want +got):\n%s", diff)
			}
		},
	})
}

// systemdOf returns the systemd of a crash test.
func systemdOf(dir string) contract.Systemd {
	return contract.Systemd{Dir: dir}
}

// TestPass_killedAtEveryStep: two NodeConfigs of one pass list the same unit. Wherever
// the pass is killed, the restart is neither lost nor repeated.
func TestPass_killedAtEveryStep(t *testing.T) {
	contract.Crash(t, contract.Crashes{
		Setup: func(t testing.TB, dir string) {
			systemdOf(dir).Add(t, "a.service", contract.SystemdUnit{Type: "simple"})
			if err := os.MkdirAll(filepath.Join(dir, "root"), 0o755); err != nil {
				t.Fatal(err)
			}
		},
		Run: func(ctx context.Context, dir string, hook drift.Hook) drift.Result {
			var docs []string
			for _, name := range []string{"one", "two"} {
				docs = append(docs, withService(nodetest.Doc(name, "new")))
			}
			return pass(ctx, filepath.Join(dir, "root"), systemdOf(dir), hook, docs...)
		},
		Check: func(t testing.TB, dir string) {
			restarts := slices.DeleteFunc(systemdOf(dir).Log(t), func(c string) bool { return c == "daemon-reload" })
			if diff := cmp.Diff([]string{"restart a.service"}, restarts); diff != "" {
				t.Errorf("restarts (-want +got):\n%s", diff)
			}
		},
	})
}
