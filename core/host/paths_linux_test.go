package host

import (
	"path/filepath"
	"testing"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/sys/unix"

	"github.com/tlspu/keel/test/support/must"
)

// A directory that is mounted at several places has several paths.
func TestView_Paths(t *testing.T) {
	if !inMounts(t) {
		return
	}
	s := newSandbox(t)
	root := s.root()
	for _, dir := range []string{"srv", "etc/a b", "etc/a b/sub", "srv/all", "srv/part", "srv/hidden"} {
		s.directory("root/"+dir, 0)
	}
	s.link("/etc", "root/link", 0)
	in := func(name string) string { return filepath.Join(root, name) }
	want := func(name string, paths ...string) {
		t.Helper()
		view := openTree(t, root)
		got, err := view.Paths(name)
		if diff := cmp.Diff(paths, got); diff != "" || err != nil {
			t.Errorf("%s: %v (-want +got):\n%s", name, err, diff)
		}
	}
	want("/link/a b", "/etc/a b")
	bind(t, in("etc"), in("srv/all"), 0)
	bind(t, in("etc/a b"), in("srv/part"), 0)
	bind(t, in("etc"), in("srv/hidden"), 0)
	must.NoError(t, unix.Mount("tmpfs", in("srv/hidden"), "tmpfs", 0, ""))
	t.Cleanup(func() { must.NoError(t, unix.Unmount(in("srv/hidden"), 0)) })
	want("/srv/part/sub", "/etc/a b/sub", "/srv/all/a b/sub", "/srv/part/sub")
	want("/etc", "/etc", "/srv/all")
	want("/srv/hidden", "/srv/hidden")
	want("/srv", "/srv")
}
