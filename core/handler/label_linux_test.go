package handler

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/sys/unix"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/test/support/parts"
)

// policy is a fake matchpathcon.
type policy struct{ fail error }

func (p policy) Run(_ context.Context, c command.Cmd) ([]byte, error) {
	if p.fail != nil {
		return nil, p.fail
	}
	if path := c.Argv[4]; path == "/srv/none" {
		return []byte("<<none>>\n"), nil
	}
	return fmt.Appendf(nil, "system_u:object_r:%s_%s_t:s0\n", filepath.Base(c.Argv[4]), c.Argv[3]), nil
}

// New files and directories of every handler get their SELinux label before they get
// their name.
func TestTarget_labels(t *testing.T) {
	parts.Need(t, "root")
	for _, c := range []struct {
		name    string
		selinux bool
		policy  policy
		want    map[string]string
		notes   int
		wantErr string
	}{
		{name: "no SELinux", policy: policy{errors.New("no command may run")}, want: map[string]string{"srv": "", "srv/a": "", "srv/none": ""}},
		{name: "SELinux", selinux: true, want: map[string]string{"srv": "system_u:object_r:srv_dir_t:s0", "srv/a": "system_u:object_r:a_file_t:s0", "srv/none": ""}},
		{name: "no matchpathcon", selinux: true, policy: policy{fs.ErrNotExist}, want: map[string]string{"srv": "", "srv/a": "", "srv/none": ""}, notes: 1},
		{name: "a broken policy", selinux: true, policy: policy{errors.New("broken")}, want: map[string]string{}, wantErr: "look up the file's SELinux label: broken"},
	} {
		t.Run(c.name, func(t *testing.T) {
			root := t.TempDir()
			if c.selinux {
				if err := errors.Join(os.MkdirAll(root+"/sys/fs/selinux", 0o755), os.WriteFile(root+"/sys/fs/selinux/enforce", []byte("1"), 0o644)); err != nil {
					t.Fatal(err)
				}
			}
			tree, err := host.OpenTree(root)
			if err != nil {
				t.Fatal(err)
			}
			defer func() { _ = tree.Close() }()
			h := recorder{lamp: newLamp(), look: func(Request) {}, call: func(call Call) error {
				for _, path := range []string{"/srv/a", "/srv/none"} {
					if _, err := call.Tree.Put(t.Context(), path, strings.NewReader("x"), host.Attr{Parents: 0o755}); err != nil {
						return err
					}
				}
				return nil
			}}
			notes := 0
			target := NewExecutor(root, tree, c.policy).Target(Spec{ID: "x", Handler: h, Note: func(string) { notes++ }})
			report := drift.Report{{Path: drift.Path{"on"}, Verdict: drift.Drift}}
			steps, err := target.Plan(t.Context(), report)
			if err != nil {
				t.Fatal(err)
			}
			if _, err := steps[0].Do(t.Context()); err == nil && c.wantErr != "" || err != nil && (c.wantErr == "" || !strings.Contains(err.Error(), c.wantErr)) {
				t.Errorf("got %v, want %q", err, c.wantErr)
			}
			got := map[string]string{}
			for _, name := range []string{"srv", "srv/a", "srv/none"} {
				if _, err := os.Lstat(filepath.Join(root, name)); err != nil {
					continue
				}
				buf := make([]byte, 100)
				n, _ := unix.Getxattr(filepath.Join(root, name), "security.selinux", buf)
				got[name] = strings.TrimRight(string(buf[:max(n, 0)]), "\x00")
			}
			if diff := cmp.Diff(c.want, got); diff != "" {
				t.Errorf("labels (-want +got):\n%s", diff)
			}
			if notes != c.notes {
				t.Errorf("%d notes, want %d", notes, c.notes)
			}
		})
	}
}

// chcon follows symlinks in the directories of a path, so a revert has to check those first.
func TestRelabel_recordsTheDirectoryOfItsUndo(t *testing.T) {
	root := t.TempDir()
	if err := errors.Join(os.MkdirAll(root+"/sys/fs/selinux/enforce", 0o755), os.MkdirAll(root+"/srv/a", 0o755)); err != nil {
		t.Fatal(err)
	}

	tree, err := host.OpenTree(root)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = tree.Close() }()

	restorecon := command.RunnerFunc(func(context.Context, command.Cmd) ([]byte, error) {
		return []byte("Would relabel /srv/a from old_t to new_t\n"), nil
	})

	var paths []string

	recorder := host.RecorderFunc(func(_ context.Context, c host.Change) error {
		paths = c.Paths
		return nil
	})

	spec := Spec{ID: "x", Handler: ownerOfFile{newLamp()}, CompareLabels: true}
	labelled := &target{executor: NewExecutor(root, tree, restorecon).WithUndo(recorder), spec: spec}

	if _, err := labelled.relabel(t.Context()); err != nil || !cmp.Equal(paths, []string{"/srv"}) {
		t.Errorf("got %q, %v", paths, err)
	}
}

// ownerOfFile is a handler that manages /srv/a.
type ownerOfFile struct{ Handler }

func (ownerOfFile) Params() []Param { return nil }

func (ownerOfFile) Describe(map[string]string) Resource { return Manages(Object{ID: Path("/srv/a")}) }
