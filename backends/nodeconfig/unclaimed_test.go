package nodeconfig

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tlspu/keel/backends/nodeconfig/claims"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/plugin"
	filehandler "github.com/tlspu/keel/plugins/file"
	"github.com/tlspu/keel/test/support/nodetest"
)

// The CLI assumes that it has all NodeConfigs, unless an agent manages the host or may do so.
// The agent need not be running.
func TestKind_purge(t *testing.T) {
	for _, tt := range []struct {
		name, file, text, want string // a file on the host
	}{
		{"no agent", "/var/lib/keel/restart/notes", "", ""},
		{"an agent", claims.File, `{"formatVersion":1,"nodeConfigs":[{"name":"b","claims":[{"kind":"path","name":"/etc/jobs/agent"}]}]}`, "purge /etc/jobs of old: some NodeConfigs of this host are unknown, so a file may belong to one of them: an agent manages this host: "},
	} {
		f := newFixture(t)
		f.Env.Handlers.Register("file", filehandler.New())
		f.Env.Handlers.Register("directory", filehandler.NewDirectory(func(_ context.Context, _ handler.Request, files []string) ([]string, error) { return files, nil }))
		dir, file := filepath.Join(f.Env.Root, "etc/jobs"), filepath.Join(f.Env.Root, tt.file)
		err := errors.Join(os.MkdirAll(dir, 0o755), os.MkdirAll(filepath.Dir(file), 0o755), os.WriteFile(filepath.Join(dir, "old"), nil, 0o600))
		if tt.text != "" {
			err = errors.Join(err, os.WriteFile(filepath.Join(dir, "agent"), nil, 0o600))
		}
		if err := errors.Join(err, os.WriteFile(file, []byte(tt.text), 0o600)); err != nil {
			t.Fatal(err)
		}
		purge := nodetest.Document("p.yaml", "apiVersion: keel.tlspu.io/v1alpha1\nkind: NodeConfig\nmetadata: {name: p}\nspec: {type: directory, params: {path: /etc/jobs, purge: 'true'}}\n")
		ts, err := targets(t.Context(), f.Env, []plugin.Doc{managedFile("a", "path: /etc/jobs/mine, content: x"), purge})
		if err != nil {
			t.Fatal(err)
		}
		for i, want := range []string{"", tt.want} {
			if err := drift.Ensure(t.Context(), ts[i].(drift.Planner), drift.Options{}).Err; !strings.Contains(ErrorText(err), want) || (err == nil) != (want == "") {
				t.Errorf("%s: %s: %v, want %q", tt.name, ts[i].ID(), err, want)
			}
		}
		names, err := filepath.Glob(filepath.Join(dir, "*"))
		if got := len(names); err != nil || (tt.want != "") != (got == 3) || (tt.want == "") != (got == 1) {
			t.Errorf("%s: left %q", tt.name, names)
		}
	}
}

// An unreadable claims file is an error, not proof that there is no agent.
func TestHost_checkSoleManager(t *testing.T) {
	f := newFixture(t)
	applier, err := OpenApplier(f.Env)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = applier.Tree.Close() })
	if err := applier.checkSoleManager(); err != nil {
		t.Errorf("on a new machine: %v", err)
	}
	lib := filepath.Join(f.Env.Root, "var/lib")
	if err := errors.Join(os.MkdirAll(lib, 0o755), os.Symlink("keel", filepath.Join(lib, "keel"))); err != nil {
		t.Fatal(err)
	}
	if err := applier.checkSoleManager(); err == nil || !strings.HasPrefix(err.Error(), "check whether an agent manages this host: ") {
		t.Errorf("behind a symlink to itself: %v", err)
	}
}

func TestHost_purgesNothingWhileADocumentIsUnreadable(t *testing.T) {
	for _, readErr := range []error{nil, os.ErrPermission} {
		h := newRecipeHost(t).open(t)
		h.cli = true
		h.env.ReadErr = readErr

		if _, err := h.unclaimed([]string{"/a"}); !errors.Is(err, readErr) {
			t.Errorf("after %v: got %v", readErr, err)
		}
	}
}
