package machine

import (
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/tlspu/keel/test/support/parts"
)

// Pod emulates a hostPID pod, for tests that must control exactly when a process starts
// and dies. The host's root is at /host, and the network is the test's.
type Pod struct {
	Image  string            // see the function Image
	Mounts map[string]string // directories or files of the test, by their path in the pod
	// Root, if set, is a directory of the test to mount at /host instead.
	Root string
	// Only, if set, are the directories of the host to mount below /host instead of its
	// whole root.
	Only []string
	// ReadOnly is like readOnlyRootFilesystem of a container: /tmp is not writable
	// either.
	ReadOnly bool
}

// Start runs cmd in a pod on the host until the test finishes. Its path is resolved in
// the pod. Capture output with a writer, because StdoutPipe is closed when the process
// exits.
func (h *Host) Start(t testing.TB, pod Pod, cmd *exec.Cmd) *Process {
	t.Helper()

	if cmd.Dir == "" {
		cmd.Dir = "/"
	}

	p, err := h.start(pod, cmd)
	if err != nil {
		t.Fatalf("start %s in a pod on %s: %v", cmd, h.name, err)
	}

	t.Cleanup(func() {
		if err := p.KillAll(); err != nil {
			t.Error(err)
		}

		removeCgroup(p.cgroup)
	})

	return p
}

// start starts cmd in a pod with a cgroup of its own.
func (h *Host) start(pod Pod, cmd *exec.Cmd) (*Process, error) {
	cgroup, err := newCgroup()
	if err != nil {
		return nil, err
	}

	group, err := os.Open(cgroup)
	if err != nil {
		return nil, err
	}
	defer func() { _ = group.Close() }()

	if cmd.SysProcAttr == nil {
		cmd.SysProcAttr = &syscall.SysProcAttr{}
	}

	cmd.SysProcAttr.UseCgroupFD = true
	cmd.SysProcAttr.CgroupFD = int(group.Fd())

	p, err := start(cmd, func() error { return pod.enter(h.PID) })
	if err != nil {
		removeCgroup(cgroup)
		return nil, err
	}

	p.cgroup = cgroup
	return p, nil
}

// Start starts cmd in the pod on this machine, with this machine's processes, like
// Host.Start on a host. It is killed at the end of the test, even if that is killed.
func (pod Pod) Start(t testing.TB, cmd *exec.Cmd) *Process {
	t.Helper()
	parts.Need(t, "root", "mounted root")

	if cmd.Dir == "" {
		cmd.Dir = "/"
	}
	if cmd.SysProcAttr == nil {
		cmd.SysProcAttr = &syscall.SysProcAttr{}
	}

	cmd.SysProcAttr.Pdeathsig = syscall.SIGKILL
	p, err := start(cmd, func() error { return pod.enter(os.Getpid()) })
	if err != nil {
		t.Fatalf("start %s in a pod: %v", cmd, err)
	}

	t.Cleanup(p.Kill)
	return p
}

// enter moves this thread into a new pod on the host whose systemd is pid.
func (pod Pod) enter(pid int) error {
	var mounts detachedMounts
	defer mounts.close()

	// Clone the mounts of the test before leaving its mount namespace.
	if err := pod.cloneTestMounts(&mounts); err != nil {
		return err
	}

	if err := enterHost(pid); err != nil {
		return err
	}

	if err := pod.cloneHostMounts(&mounts); err != nil {
		return err
	}

	return pod.switchRoot(mounts)
}

// A detachedMount is a clone of a mount tree, and its path in the pod.
type detachedMount struct {
	at   string
	tree int
}

type detachedMounts []detachedMount

// clone adds the mounts at and below path, which will appear in the pod at the path at.
func (mounts *detachedMounts) clone(at, path string) error {
	tree, err := unix.OpenTree(unix.AT_FDCWD, path, unix.OPEN_TREE_CLONE|unix.OPEN_TREE_CLOEXEC|unix.AT_RECURSIVE)
	if err != nil {
		return fmt.Errorf("open tree %s: %w", path, err)
	}

	*mounts = append(*mounts, detachedMount{at: at, tree: tree})
	return nil
}

func (mounts *detachedMounts) close() {
	for _, m := range *mounts {
		_ = unix.Close(m.tree)
	}
}

// cloneTestMounts creates the mount points in the image, and clones it and the test's files.
func (pod Pod) cloneTestMounts(mounts *detachedMounts) error {
	for _, dir := range []string{"host", "proc", "dev", "tmp"} {
		if err := os.MkdirAll(filepath.Join(pod.Image, dir), 0o755); err != nil {
			return err
		}
	}

	if err := mounts.clone("", pod.Image); err != nil {
		return err
	}

	for _, dir := range pod.Only {
		if err := os.MkdirAll(filepath.Join(pod.Image, "host", dir), 0o755); err != nil {
			return err
		}
	}

	dirs := map[string]string{}
	maps.Copy(dirs, pod.Mounts)
	if pod.Root != "" {
		dirs["/host"] = pod.Root
	}

	for at, path := range dirs {
		if err := mountPoint(filepath.Join(pod.Image, at), path); err != nil {
			return err
		}
		if err := mounts.clone(at, path); err != nil {
			return err
		}
	}

	return nil
}

// enterHost moves this thread into the PID namespace of pid, and into a copy of its mounts.
func enterHost(pid int) error {
	// A thread that shares its working directory cannot change its mount namespace.
	// Unshare ends the sharing.
	if err := unix.Unshare(unix.CLONE_NEWNS); err != nil {
		return fmt.Errorf("leave the mounts of the test: %w", err)
	}

	namespaces := []struct {
		name string
		flag int
	}{
		{"pid", unix.CLONE_NEWPID},
		{"mnt", unix.CLONE_NEWNS},
	}
	for _, ns := range namespaces {
		f, err := os.Open(fmt.Sprintf("/proc/%d/ns/%s", pid, ns.name))
		if err != nil {
			return err
		}

		err = unix.Setns(int(f.Fd()), ns.flag)
		_ = f.Close()

		if err != nil {
			return fmt.Errorf("enter the host's %s namespace: %w", ns.name, err)
		}
	}

	if err := unix.Unshare(unix.CLONE_NEWNS); err != nil {
		return fmt.Errorf("make mounts for the pod: %w", err)
	}

	return unix.Mount("", "/", "", unix.MS_REC|unix.MS_SLAVE, "")
}

// cloneHostMounts clones what the pod sees of the host that this thread has entered.
func (pod Pod) cloneHostMounts(mounts *detachedMounts) error {
	only := pod.Only
	if only == nil && pod.Root == "" {
		only = []string{""}
	}

	for _, dir := range only {
		if err := mounts.clone("/host"+dir, "/"+dir); err != nil {
			return err
		}
	}

	for _, name := range []string{"/proc", "/dev"} {
		if err := mounts.clone(name, name); err != nil {
			return err
		}
	}

	return nil
}

// switchRoot assembles the pod's file system, and makes it the root of this thread.
func (pod Pod) switchRoot(mounts detachedMounts) error {
	const root = "/mnt"
	for _, m := range mounts {
		err := unix.MoveMount(m.tree, "", unix.AT_FDCWD, root+m.at, unix.MOVE_MOUNT_F_EMPTY_PATH)
		if err != nil {
			return fmt.Errorf("mount %s%s: %w", root, m.at, err)
		}
	}

	if pod.ReadOnly {
		err := unix.MountSetattr(unix.AT_FDCWD, root, 0, &unix.MountAttr{Attr_set: unix.MOUNT_ATTR_RDONLY})
		if err != nil {
			return fmt.Errorf("make the pod's root read-only: %w", err)
		}
	} else if err := unix.Mount("tmpfs", root+"/tmp", "tmpfs", 0, "mode=1777"); err != nil {
		return err
	}

	if err := unix.Chdir(root); err != nil {
		return err
	}

	if err := unix.PivotRoot(".", "."); err != nil {
		return fmt.Errorf("pivot root: %w", err)
	}

	return unix.Unmount(".", unix.MNT_DETACH)
}

// mountPoint creates a directory or an empty file, depending on path.
func mountPoint(at, path string) error {
	info, err := os.Stat(path)
	if err != nil {
		return err
	}
	if info.IsDir() {
		return os.MkdirAll(at, 0o755)
	}

	if err := os.MkdirAll(filepath.Dir(at), 0o755); err != nil {
		return err
	}

	f, err := os.OpenFile(at, os.O_CREATE, 0o644)
	if err != nil {
		return err
	}

	return f.Close()
}

// Image returns the root of a pod with static programs in /bin.
func Image(t testing.TB, programs ...string) string {
	t.Helper()
	dir := t.TempDir()
	if err := os.MkdirAll(filepath.Join(dir, "bin"), 0o755); err != nil {
		t.Fatal(err)
	}

	for _, p := range programs {
		data, err := os.ReadFile(p)
		if err != nil {
			t.Fatal(err)
		}

		if err := os.WriteFile(filepath.Join(dir, "bin", filepath.Base(p)), data, 0o755); err != nil {
			t.Fatal(err)
		}
	}

	return dir
}
