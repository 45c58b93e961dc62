package host

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/tlspu/keel/test/support/must"
	"github.com/tlspu/keel/test/support/parts"
)

// inMounts runs the rest of a test in a child with its own mount namespace. It reports
// whether this process is the child.
func inMounts(t *testing.T) bool {
	t.Helper()
	if os.Getenv("KEEL_TEST_MOUNTS") == t.Name() {
		return true
	}
	parts.Need(t, "root", "mounted root", "unshare")
	cmd := exec.CommandContext(t.Context(), "unshare", "--mount", "--propagation", "private", "--",
		os.Args[0], "-test.run=^"+t.Name()+"$", "-test.v")
	cmd.Env = append(os.Environ(), "KEEL_TEST_MOUNTS="+t.Name())
	out, err := cmd.CombinedOutput()
	if err != nil || !strings.Contains(string(out), "--- PASS: "+t.Name()) {
		t.Errorf("in its own mounts: %v\n%s", err, out)
	}
	return false
}

func bind(t *testing.T, from, to string, flags uintptr) {
	t.Helper()
	must.NoError(t, unix.Mount(from, to, "", unix.MS_BIND, ""))
	if flags != 0 {
		must.NoError(t, unix.Mount("", to, "", unix.MS_BIND|unix.MS_REMOUNT|flags, ""))
	}
	t.Cleanup(func() { must.NoError(t, unix.Unmount(to, unix.MNT_DETACH)) })
}

func TestTree_mountPoints(t *testing.T) {
	if !inMounts(t) {
		return
	}
	s := newSandbox(t)
	root := s.root()
	s.file("root/etc/hosts", 0)
	s.directory("root/mnt", 0)
	s.directory("outside/d", 0)
	s.file("outside/d/f", 0)
	s.link("/etc/hosts", "root/etc/l", 0)
	bind(t, filepath.Join(s.dir, "outside/secret"), filepath.Join(root, "etc/hosts"), 0)
	bind(t, filepath.Join(s.dir, "outside"), filepath.Join(root, "mnt"), 0)
	s.directory("root/proc", 0)
	bind(t, "/proc/sys/kernel/random", filepath.Join(root, "proc"), 0)
	tree := openTree(t, root)
	put := func(path string, a Attr) string {
		return result(tree.Put(t.Context(), path, strings.NewReader("new"), a))
	}
	one, err1 := tree.Place("/mnt/d/f")
	mounted, err2 := tree.Place("/mnt/")
	out, err3 := OpenView(filepath.Join(s.dir, "outside"))
	must.NoError(t, errors.Join(err1, err2, err3))
	two, err1 := out.Place("/d/f")
	dir, err2 := out.Place("/")
	must.NoError(t, errors.Join(err1, err2, out.Close()))
	if one != two || mounted != dir {
		t.Errorf("through a mount: Place = %v and %v, want %v and %v", one, mounted, two, dir)
	}
	const point = "is a mount point: unmount "
	for what, got := range map[string][2]string{
		"Put":                {put("/etc/hosts", Attr{}), "write /etc/hosts: " + point + "/etc/hosts"},
		"CanPut":             {fmt.Sprint(tree.CanPut("/etc/hosts", []byte("new"), Attr{})), "write /etc/hosts: " + point + "/etc/hosts"},
		"CanRemove":          {fmt.Sprint(tree.CanRemove("/etc/hosts")), "remove /etc/hosts: " + point},
		"Put equal":          {result(tree.Put(t.Context(), "/etc/hosts", strings.NewReader("outside/secret"), Attr{Mode: mode(0o600)})), "write /etc/hosts: " + point},
		"Put by a symlink":   {put("/etc/l", Attr{Last: Follow}), "write /etc/l: " + point + "/etc/hosts"},
		"Remove":             {result(tree.Remove("/etc/hosts")), "remove /etc/hosts: " + point},
		"Remove a directory": {result(tree.Remove("/mnt")), "remove /mnt: " + point},
		"Symlink":            {result(tree.Symlink("x", "/etc/hosts")), "link /etc/hosts: " + point},
		"Chattr":             {result(tree.Chattr("/etc/hosts", Attr{Mode: mode(0o600)})), "change attributes of /etc/hosts: " + point},
		"Chattr a directory": {result(tree.Chattr("/mnt", Attr{Mode: mode(0o711)})), "changed"},
		"Chattr of proc":     {result(tree.Chattr("/proc", Attr{Mode: mode(0o711)})), "change attributes of /proc: the directory is on proc"},
		"Mkdir":              {result(tree.Mkdir("/mnt", 0o700)), "same"},
		"Put below":          {put("/mnt/d/f", Attr{}), "changed"},
		"Put new below":      {put("/mnt/e/f", Attr{Parents: 0o755}), "changed"},
		"Put up below":       {put("/mnt/d/../../data/f", Attr{}), "changed"},
	} {
		if !strings.HasPrefix(got[0], got[1]) {
			t.Errorf("%s: %s, want %s", what, got[0], got[1])
		}
	}
	if got, err := tree.Read("/etc/hosts", 100); err != nil || string(got) != "outside/secret" {
		t.Errorf("Read = %q, %v", got, err)
	}
	if got, err := os.ReadFile(filepath.Join(root, "data/f")); err != nil || string(got) != "new" {
		t.Errorf("up through a mount: %q, %v", got, err)
	}
	// Old systems do not report mount points; there the rename returns this error.
	p, err := tree.walk("/etc/hosts", walkOptions{})
	must.NoError(t, err)
	defer p.close()
	w := &write{view: &tree.View, entry: p, meaning: resolvedAttr{uid: -1, gid: -1}}
	if _, err := w.run(t.Context(), tree, strings.NewReader("new")); !IsBusy(err) {
		t.Errorf("renaming over a mount point: %v, want EBUSY", err)
	}
	if l := leftovers(t, root); l != nil {
		t.Errorf("left behind: %v", l)
	}
}

func TestTree_readOnlyAndFull(t *testing.T) {
	if !inMounts(t) {
		return
	}
	s := newSandbox(t)
	s.directory("root/ro", 0)
	s.directory("root/full", 0)
	bind(t, filepath.Join(s.root(), "etc"), filepath.Join(s.root(), "ro"), unix.MS_RDONLY)
	full := filepath.Join(s.root(), "full")
	must.NoError(t, unix.Mount("none", full, "tmpfs", 0, "size=64k,nr_inodes=4"))
	t.Cleanup(func() { must.NoError(t, unix.Unmount(full, unix.MNT_DETACH)) })
	create(t, filepath.Join(full, "f"), "root/full/f", 0o644)
	tree := openTree(t, s.root())
	for what, err := range map[string]error{
		"content": tree.CanPut("/ro/f", []byte("new"), Attr{}),
		"mode":    tree.CanPut("/ro/f", []byte("root/etc/f"), Attr{Mode: mode(0o600)}),
		"new":     tree.CanPut("/ro/g", nil, Attr{}),
		"parents": tree.CanPut("/ro/a/f", []byte("new"), Attr{Parents: 0o755}),
		"remove":  tree.CanRemove("/ro/f"),
	} {
		if !IsReadOnly(err) || !strings.Contains(err.Error(), "remount it writable") {
			t.Errorf("%s: foretold %v", what, err)
		}
	}
	if err := tree.CanPut("/ro/f", []byte("root/etc/f"), Attr{}); err != nil {
		t.Errorf("nothing to change: %v", err)
	}
	big := strings.Repeat("x", 1<<20)
	tests := []struct {
		name string
		do   func() (bool, error)
		is   func(error) bool
		hint string
	}{
		{"read-only", func() (bool, error) { return tree.Put(t.Context(), "/ro/f", strings.NewReader("new"), Attr{}) }, IsReadOnly, "remount it writable"},
		{"read-only, mode", func() (bool, error) {
			return tree.Put(t.Context(), "/ro/f", strings.NewReader("root/etc/f"), Attr{Mode: mode(0o600)})
		}, IsReadOnly, "remount it writable"},
		{"read-only, parents", func() (bool, error) {
			return tree.Put(t.Context(), "/ro/a/f", strings.NewReader("new"), Attr{Parents: 0o755})
		}, IsReadOnly, "remount it writable"},
		{"read-only, remove", func() (bool, error) { return tree.Remove("/ro/f") }, IsReadOnly, "remount it writable"},
		{"no blocks", func() (bool, error) { return tree.Put(t.Context(), "/full/f", strings.NewReader(big), Attr{}) }, IsNoSpace, "free some space"},
		{"no blocks for a stream", func() (bool, error) {
			return tree.Put(t.Context(), "/full/f", onlyReader{strings.NewReader(big)}, Attr{})
		}, IsNoSpace, "free some space"},
		{"no inodes", func() (bool, error) {
			return tree.Put(t.Context(), "/full/a/b/c/f", strings.NewReader("new"), Attr{Parents: 0o755})
		}, IsNoSpace, "free some space"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			_, err := tt.do()
			if !tt.is(err) || !strings.Contains(err.Error(), tt.hint) {
				t.Errorf("error is %v, want one with %q", err, tt.hint)
			}
			for _, name := range []string{"etc/f", "full/f"} {
				got, err := os.ReadFile(filepath.Join(s.root(), name))
				if err != nil || string(got) != "root/"+name {
					t.Errorf("%s holds %d bytes, %v", name, len(got), err)
				}
			}
			if l := leftovers(t, s.root()); l != nil {
				t.Errorf("left behind: %v", l)
			}
		})
	}
	if _, err := tree.Lock(t.Context(), "test"); err != nil {
		t.Errorf("the rest of the machine is writable: %v", err)
	}
}

// A container with the file as a mount still reads the old content, and a note reports it.
func TestPut_fileIsMountedElsewhere(t *testing.T) {
	if !inMounts(t) {
		return
	}
	root := scratch(t)
	create(t, filepath.Join(root, "etc/a b"), "old", 0o644)
	create(t, filepath.Join(root, "etc/g"), "", 0o644)
	create(t, filepath.Join(root, "etc/free"), "old", 0o644)
	file, to := filepath.Join(root, "etc/a b"), filepath.Join(root, "etc/g")
	container := exec.CommandContext(t.Context(), "unshare", "--mount", "--propagation", "private", "sh", "-c",
		`mount --bind "$1" "$2" && echo mounted && read line`, "sh", file, to)
	in, err := container.StdinPipe()
	must.NoError(t, err)
	out, err := container.StdoutPipe()
	must.NoError(t, err)
	must.NoError(t, container.Start())
	if line, err := bufio.NewReader(out).ReadString('\n'); err != nil {
		t.Fatalf("the container reports %q, %v", line, err)
	}
	tree := openTree(t, root)
	put := func(path, content string) string {
		var notes []string
		tree := tree.WithNotes(func(s string) { notes = append(notes, s) })
		if _, err := tree.Put(t.Context(), path, strings.NewReader(content), Attr{}); err != nil {
			t.Error(err)
		}
		return strings.Join(notes, "; ")
	}
	want := fmt.Sprintf("/etc/a b: 1 mount(s) of it, such as %s of process %d, still show the previous content: restart the processes that use them", to, container.Process.Pid)
	if got := put("/etc/a b", "new"); got != want {
		t.Errorf("reported %q, want %q", got, want)
	}
	if got := put("/etc/free", "new"); got != "" {
		t.Errorf("a file without mounts: reported %q", got)
	}
	must.NoError(t, in.Close())
	_ = container.Wait() // its input was closed
	if got := put("/etc/a b", "newer"); got != "" {
		t.Errorf("after the container ended: reported %q", got)
	}
}

func TestTree_immutable(t *testing.T) {
	parts.Need(t, "root", "chattr")
	for _, tt := range []struct{ name, flag, path, hint string }{
		{"file", "i", "f", "is immutable (to allow changes, run chattr -i)"},
		{"file to append to", "a", "f", "is append-only (to allow changes, run chattr -a)"},
		{"directory", "i", ".", "its directory is immutable (to allow changes, run chattr -i)"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			root := t.TempDir() // on a disk
			create(t, filepath.Join(root, "f"), "old", 0o644)
			tree := openTree(t, root)
			acls(t, "chattr", "+"+tt.flag, filepath.Join(root, tt.path))
			defer acls(t, "chattr", "-"+tt.flag, filepath.Join(root, tt.path))
			for what, err := range map[string]error{
				"Put":       second(tree.Put(t.Context(), "/f", strings.NewReader("new"), Attr{})),
				"CanPut":    tree.CanPut("/f", []byte("new"), Attr{}),
				"Remove":    second(tree.Remove("/f")),
				"CanRemove": tree.CanRemove("/f"),
				"Symlink":   second(tree.Symlink("x", "/f")),
			} {
				if !errors.Is(err, fs.ErrPermission) || !strings.Contains(err.Error(), tt.hint) {
					t.Errorf("%s: %v, want %q", what, err, tt.hint)
				}
			}
			if tt.path == "f" {
				_, err := tree.Put(t.Context(), "/f", strings.NewReader("old"), Attr{Mode: mode(0o600)})
				if predicted := tree.CanPut("/f", []byte("old"), Attr{Mode: mode(0o600)}); fmt.Sprint(predicted) != fmt.Sprint(err) {
					t.Errorf("CanPut of a mode: %v", predicted)
				}
				if err == nil || !strings.Contains(err.Error(), tt.hint) {
					t.Errorf("Put of a mode: %v, want %q", err, tt.hint)
				}
			}
			if got, err := os.ReadFile(filepath.Join(root, "f")); err != nil || string(got) != "old" {
				t.Errorf("the old file holds %q, %v", got, err)
			}
			if l := leftovers(t, root); l != nil {
				t.Errorf("left behind: %v", l)
			}
		})
	}
}

func second(_ bool, err error) error { return err }

func TestView_proc(t *testing.T) {
	v := openTree(t, "/")
	for _, path := range []string{"/proc/self/status", "/proc/mounts", "/proc/sys/kernel/osrelease", "/proc/sys/kernel/ostype", "/sys/class/net/lo/mtu", "/sys/kernel/profiling"} {
		want, err := os.ReadFile(path)
		if err != nil {
			continue // not on this kernel
		}
		got, err := v.Read(path, 1<<20)
		if err != nil || len(got) == 0 || path != "/proc/self/status" && string(got) != string(want) {
			t.Errorf("Read(%s) = %q, %v, want %q", path, got, err, want)
		}
		if _, err := v.Read(path, int64(len(want)-1)); path != "/proc/self/status" && err == nil {
			t.Errorf("Read(%s) takes more than it may", path)
		}
	}
	for _, path := range []string{
		"/proc/self/root/etc/passwd", "/proc/self/cwd/walk.go", "/proc/self/exe", "/proc/self/fd/0", "/proc/self/ns/mnt",
		"/proc/thread-self/root/etc/passwd", "/proc/1/root/etc/passwd", "/proc/self/task/1/../../root/etc/passwd",
	} {
		if got, err := v.Read(path, 1<<20); err == nil || !strings.Contains(err.Error(), "magic link") && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, fs.ErrPermission) {
			t.Errorf("Read(%s) = %d bytes, %v", path, len(got), err)
		}
	}
	if got, err := v.Read("/proc/self/root/etc/passwd", 1<<20); err == nil || !strings.Contains(err.Error(), "/root is a magic link of proc") {
		t.Errorf("Read = %d bytes, %v", len(got), err)
	}
	if _, err := v.Readlink("/proc/self/exe"); err != nil {
		t.Errorf("what a magic link reports may be read: %v", err)
	}
}

func TestView_procBehindASymlink(t *testing.T) {
	root := scratch(t)
	// A root that is itself on proc, and a symlink to a file of proc from elsewhere.
	must.NoError(t, os.Symlink("/proc/self/root/etc", filepath.Join(root, "l")))
	v := openTree(t, root)
	if got, err := v.Read("/l/passwd", 1<<20); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("Read = %d bytes, %v", len(got), err)
	}
	self := openTree(t, "/proc/self")
	if got, err := self.Read("/root/etc/passwd", 1<<20); err == nil || !strings.Contains(err.Error(), "magic link") {
		t.Errorf("Read = %d bytes, %v", len(got), err)
	}
}

func TestTree_kernelFiles(t *testing.T) {
	tree := openTree(t, "/")
	for path, want := range map[string]string{
		"/proc/sys/kernel/domainname": "is on proc", "/proc/self/comm": "is on proc", "/sys/kernel/profiling": "is on sysfs",
		"/proc/new": "is on proc", "/sys/fs/cgroup/unified/cgroup.procs": "is on cgroup", "/sys/fs/cgroup/cgroup.procs": "is on cgroup", "/dev/pts/ptmx": "is on devpts",
	} {
		if _, err := os.Stat(filepath.Dir(path)); err != nil {
			continue // not on this kernel
		}
		if strings.HasPrefix(path, "/sys/fs") {
			if _, err := os.Stat(path); err != nil {
				continue
			}
		}
		for what, err := range map[string]error{
			"Put":       second(tree.Put(t.Context(), path, strings.NewReader("x"), Attr{})),
			"CanPut":    tree.CanPut(path, []byte("x"), Attr{}),
			"Remove":    second(tree.Remove(path)),
			"CanRemove": tree.CanRemove(path),
			"Symlink":   second(tree.Symlink("x", path)),
			"Chattr":    second(tree.Chattr(path, Attr{Mode: mode(0o600)})),
		} {
			if err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("%s(%s) = %v, want %q", what, path, err, want)
			}
		}
	}
	if _, err := tree.Mkdir("/proc/a/b", 0o755); err == nil || !strings.Contains(err.Error(), "the directory is on proc") {
		t.Errorf("Mkdir = %v", err)
	}
}

func TestView_replacedByAMount(t *testing.T) {
	if !inMounts(t) {
		return
	}
	root := t.TempDir()
	v, err := OpenView(root)
	must.NoError(t, err)
	t.Cleanup(func() { must.NoError(t, v.Close()) })
	if got, err := v.Replaced(); got || err != nil {
		t.Errorf("before: Replaced = %v, %v", got, err)
	}
	bind(t, root, root, 0) // the same directory, but without the mounts below it
	if got, err := v.Replaced(); !got || err != nil {
		t.Errorf("bound to itself: Replaced = %v, %v", got, err)
	}
	must.NoError(t, unix.Mount("none", root, "tmpfs", 0, ""))
	if got, err := v.Replaced(); !got || err != nil {
		t.Errorf("tmpfs over it: Replaced = %v, %v", got, err)
	}
	must.NoError(t, unix.Unmount(root, 0))
}

func TestPut_checkThatMounts(t *testing.T) {
	if !inMounts(t) {
		return
	}
	root, other := t.TempDir(), t.TempDir()
	create(t, filepath.Join(other, "d/f"), "precious", 0o600)
	check := func(_ context.Context, path string) error {
		dir := filepath.Join(root, filepath.Dir(path), "m")
		must.NoError(t, os.Mkdir(dir, 0o700))
		bind(t, other, dir, 0)
		return nil
	}
	changed, err := openTree(t, root).Put(t.Context(), "/f", strings.NewReader("new"), Attr{Check: check})
	if err != nil || !changed {
		t.Errorf("Put = %v, %v", changed, err)
	}
	if _, err := os.Stat(filepath.Join(other, "d/f")); err != nil {
		t.Errorf("what the check mounted: %v", err)
	}
}

// A jail agent saves a record for each change, on a host with a mount namespace for each jail.
func TestPut_readsNoMountsUnlessSomeoneGetsTheNotes(t *testing.T) {
	root := t.TempDir()
	create(t, filepath.Join(root, "etc/file"), "old", 0o644)

	bytesRead := func() (n int) {
		counters, err := os.ReadFile("/proc/self/io")
		must.NoError(t, err)

		_, err = fmt.Sscanf(string(counters), "rchar: %d", &n)
		must.NoError(t, err)

		return n
	}

	mounts, err := os.ReadFile("/proc/self/mountinfo")
	must.NoError(t, err)

	tree := openTree(t, root)
	before := bytesRead()

	_, err = tree.Put(t.Context(), "/etc/file", strings.NewReader("new"), Attr{})
	must.NoError(t, err)

	if n := bytesRead() - before; n >= len(mounts) {
		t.Errorf("it has read %d bytes, and one table of mounts has %d", n, len(mounts))
	}
}
