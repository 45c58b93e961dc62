package host

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/tlspu/keel/test/support/parts"
)

// After each change, a view that remembers routes must read what a new view reads.
func TestRememberRoutes_readsWhatTheFullWalkReads(t *testing.T) {
	parts.Need(t, "root")
	const user = 1234

	tests := []struct {
		name   string
		before func() error
		change func() error
	}{
		{
			name:   "nothing",
			change: func() error { return nil },
		},
		{
			name:   "the directory is gone",
			change: func() error { return os.RemoveAll("a/b/c") },
		},
		{
			name: "a user's symlink leads to the same directory",
			change: func() error {
				return errors.Join(os.Rename("a/b", "a/moved"), os.Symlink("moved", "a/b"), os.Lchown("a/b", user, user))
			},
		},
		{
			name: "a user's directory leads to another directory of root",
			change: func() error {
				return errors.Join(
					os.Rename("a/b", "a/moved"),
					os.Mkdir("a/b", 0o755),
					os.Chown("a/b", user, user),
					os.Rename("other", "a/b/c"),
				)
			},
		},
		{
			name: "the file is a symlink that leads up",
			change: func() error {
				return errors.Join(os.Remove("a/b/c/file"), os.Symlink("../../../other/file", "a/b/c/file"))
			},
		},
		{
			name: "the file is a symlink in a directory that now belongs to a user",
			change: func() error {
				return errors.Join(
					os.Remove("a/b/c/file"),
					os.Symlink("/other/file", "a/b/c/file"),
					os.Chown("a/b/c", user, user),
				)
			},
		},
		{
			name: "a route through a user's directory is checked each time",
			before: func() error {
				return errors.Join(os.Chown("a", user, user), os.Chown("a/b", user, user), os.Chown("a/b/c", user, user))
			},
			change: func() error { return os.Chown("a/b/c", 0, 0) },
		},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			root := t.TempDir()
			t.Chdir(root)

			for _, dir := range []string{"a/b/c", "other"} {
				err := errors.Join(os.MkdirAll(dir, 0o755), os.WriteFile(filepath.Join(dir, "file"), []byte(dir), 0o644))
				if err != nil {
					t.Fatal(err)
				}
			}
			if tt.before != nil {
				if err := tt.before(); err != nil {
					t.Fatal(err)
				}
			}

			open := func() *View {
				view, err := OpenView(root)
				if err != nil {
					t.Fatal(err)
				}
				t.Cleanup(func() { _ = view.Close() })

				return view
			}
			read := func(view *View) string {
				content, err := view.Read("/a/b/c/file", 100)
				return fmt.Sprintf("%q, %v", content, err)
			}

			remembering := open()
			remembering.RememberRoutes()
			if got := read(remembering); got != `"a/b/c", <nil>` {
				t.Fatalf("the first read returns %s", got)
			}

			_, remembered := remembering.routes.Load("a/b/c")
			if want := tt.before == nil; remembered != want {
				t.Errorf("remembered the route: %t, want %t", remembered, want)
			}

			if err := tt.change(); err != nil {
				t.Fatal(err)
			}

			if got, want := read(remembering), read(open()); got != want {
				t.Errorf("got %s, want %s", got, want)
			}
		})
	}
}

func TestRememberRoutes_onlyWhatIsMissingCountsAsMissing(t *testing.T) {
	root := t.TempDir()

	err := errors.Join(os.Mkdir(root+"/real", 0o755), os.WriteFile(root+"/real/a", nil, 0o644), os.Symlink("/real", root+"/link"))
	tree, openErr := OpenTree(root)

	if err := errors.Join(err, openErr); err != nil {
		t.Fatal(err)
	}
	defer tree.Close() //nolint:errcheck // read-only

	tree.RememberRoutes()

	for name, want := range map[string]bool{"/real/a": false, "/link/a": false, "/real/b": true, "/link/b": true, "/other/a": true} {
		file, err := tree.Open(name)
		if IsMissing(err) != want {
			t.Errorf("%s: got %v", name, err)
		}

		_ = file.Close() // it may be nil
	}
}

// viewWithLinks returns a view that remembers routes, on a root with a symlink of each kind.
func viewWithLinks(t *testing.T) *View {
	t.Chdir(t.TempDir())

	view, err := OpenView(".")

	err = errors.Join(
		err,
		os.MkdirAll("a/b", 0o755),
		os.Mkdir("a/other", 0o755),
		os.WriteFile("a/other/file", nil, 0o644),
		os.Symlink("../other/file", "a/b/to-file"),
		os.Symlink("../other", "a/b/to-dir"),
		os.Symlink("missing", "a/b/dangling"),
	)
	if err != nil {
		t.Fatal(err)
	}

	t.Cleanup(func() { _ = view.Close() })
	view.RememberRoutes()

	return view
}

func TestIsDirect_missesNoSymlink(t *testing.T) {
	view := viewWithLinks(t)

	for file, want := range map[string]bool{
		"/a/other":            true,
		"/a/other/file":       true,
		"/a/missing/file":     true,
		"/a/b/to-file":        false,
		"/a/b/to-dir":         false,
		"/a/b/to-dir/file":    false,
		"/a/b/to-dir/missing": false,
		"/a/b/dangling":       false,
	} {
		if got := view.IsDirect(file); got != want {
			t.Errorf("%s: got %t", file, got)
		}
	}
}

func TestRememberRoutes_aWalkThatLeavesARouteDoesNotChangeIt(t *testing.T) {
	view := viewWithLinks(t)

	for _, step := range []struct{ file, want string }{
		{"/a/b/file", "/a/b/file"},
		{"/a/b/to-file", "/a/other/file"},
		{"/a/b/file", "/a/b/file"},
		{"/a/b/", "/a/b"},
	} {
		if got, err := view.Resolve(step.file); got != step.want {
			t.Errorf("%s: got %q, %v", step.file, got, err)
		}
	}
}

func TestRememberRoutes_aDirectoryTakesThePlaceOfItsSymlink(t *testing.T) {
	const file = "/a/b/to-dir/file"

	view := viewWithLinks(t)

	_, err := view.Resolve(file)
	if err := errors.Join(err, os.Remove("a/b/to-dir"), os.Rename("a/other", "a/b/to-dir")); err != nil {
		t.Fatal(err)
	}

	if got, err := view.Resolve(file); got != file {
		t.Errorf("got %q, %v", got, err)
	}
}
