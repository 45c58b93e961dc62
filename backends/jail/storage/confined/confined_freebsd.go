package confined

import (
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"unsafe"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"
)

// On FreeBSD, the data limit does not cover mmap(2), so the address space is limited instead. reservedMemory allows for
// the address space that the Go runtime reserves without using it.
const (
	memoryOption   = "-v"
	reservedMemory = 2 << 30
)

// Isolates reports whether a Sandbox really hides the files that are not shared. That requires root.
func Isolates() bool { return os.Geteuid() == 0 }

// Self returns the path of this program.
func Self() (string, error) { return os.Executable() }

// LimitSelf limits the memory of this process to about size bytes.
func LimitSelf(size uint64) error {
	var limit unix.Rlimit
	if err := unix.Getrlimit(unix.RLIMIT_AS, &limit); err != nil {
		return err
	}

	limit.Cur = min(limit.Cur, int64(size+reservedMemory))

	return unix.Setrlimit(unix.RLIMIT_AS, &limit)
}

func hostMemory() uint64 {
	size, _ := unix.SysctlUint64("hw.physmem") // after an error, MaxMemory uses its minimum

	return size
}

// roots is the parent of all sandbox root directories. Each is named PID-RANDOM, after the process that created it.
const roots = "/var/run/keel-sandboxes"

// placeOf returns the path at which a sandboxed program sees the host directory dir. On FreeBSD,
// that is dir itself.
func placeOf(dir string, _ int) string { return dir }

// systemShares returns the files that programs need to start, resolve host names and verify certificates. It lists
// subdirectories instead of /usr, because nullfs(4) does not show file systems that are mounted below its source.
func systemShares() []share {
	return existingShares(
		"/bin", "/lib", "/libexec", "/usr/bin", "/usr/lib", "/usr/local/bin", "/usr/local/lib",
		"/var/run/ld-elf.so.hints", "/etc/passwd", "/etc/pwd.db", "/etc/group",
		"/etc/hosts", "/etc/nsswitch.conf", "/etc/resolv.conf",

		// The rest of the two ssl directories is not shared, because hosts keep their private keys there.
		"/etc/ssl/certs", "/etc/ssl/cert.pem", "/usr/local/etc/ssl/cert.pem", "/usr/share/certs", "/usr/local/share/certs",
	)
}

// run wraps a command line so that it runs in the sandbox, and passes the result to the start function. It uses
// chroot(8) rather than a jail, because restic in a jail would not see other restic processes, and would treat their
// locks as stale.
func (s *Sandbox) run(argv []string, start func(argv []string) error) error {
	// Keel's own binary runs without chroot, because it has to see the mounts inside a volume. It follows no symlinks.
	if s.Privileged || !Isolates() {
		return start(argv)
	}

	RemoveAbandoned()

	root := fmt.Sprintf("%s/%d-%s", roots, os.Getpid(), rand.Text())
	defer removeRoot(root, unix.MNT_FORCE)

	if err := s.makeRoot(root); err != nil {
		return fmt.Errorf("prepare a sandbox: %w", err)
	}

	return start(append([]string{"/usr/sbin/chroot", root}, argv...))
}

func (s *Sandbox) makeRoot(root string) error {
	if err := os.MkdirAll(root, 0o700); err != nil {
		return err
	}

	if err := mount("tmpfs", "tmpfs", root, 0, "size", "1g"); err != nil {
		return err
	}

	// An empty file as /dev/null is enough for redirections. Mounting devfs(4) would expose the host's disks, unless a
	// ruleset is loaded.
	if err := errors.Join(os.Mkdir(root+"/tmp", 0o700), makeMountPoint(root+os.DevNull, false)); err != nil {
		return err
	}

	for _, one := range append(systemShares(), s.shares...) {
		if err := one.attach(root); err != nil {
			return err
		}
	}

	return nil
}

func (s share) attach(root string) error {
	info, err := os.Stat(s.source)
	if err != nil {
		return err
	}

	if err := makeMountPoint(root+s.target, info.IsDir()); err != nil {
		return err
	}

	flags := unix.MNT_RDONLY
	if s.writable {
		flags = 0
	}

	return mount("nullfs", s.source, root+s.target, flags)
}

// mount calls nmount(2). The options are pairs of a name and a value. The mount is hidden, so only mount -v lists it.
func mount(kind, source, target string, flags int, options ...string) error {
	var vector []unix.Iovec

	for _, text := range append(options, "fstype", kind, "from", source, "fspath", target) {
		terminated := []byte(text + "\x00")
		vector = append(vector, unix.Iovec{Base: &terminated[0], Len: uint64(len(terminated))})
	}

	flags |= unix.MNT_NOSUID | unix.MNT_IGNORE

	_, _, errno := unix.Syscall(unix.SYS_NMOUNT, uintptr(unsafe.Pointer(&vector[0])), uintptr(len(vector)), uintptr(flags))
	if errno != 0 {
		return &fs.PathError{Op: "mount", Path: source, Err: errno}
	}

	return nil
}

// RemoveAbandoned unmounts the sandboxes of killed processes, which would keep volumes busy.
func RemoveAbandoned() {
	entries, _ := os.ReadDir(roots) // usually there are none

	for _, entry := range entries {
		owner, _, _ := strings.Cut(entry.Name(), "-")

		if pid, err := strconv.Atoi(owner); err == nil && errors.Is(unix.Kill(pid, 0), unix.ESRCH) {
			removeRoot(roots+"/"+entry.Name(), 0)
		}
	}
}

// removeRoot unmounts everything in a sandbox root, and removes the empty directory. It never deletes files, because a
// volume may still be mounted there. If an unmount fails, RemoveAbandoned cleans up after this process has exited.
func removeRoot(root string, flags int) {
	root, err := filepath.EvalSymlinks(root)
	if err != nil {
		return
	}

	mounts, _ := mountinfo.GetMounts(mountinfo.PrefixFilter(root))

	for _, one := range slices.Backward(mounts) {
		if unix.Unmount(one.Mountpoint, flags) != nil {
			return
		}
	}

	_ = unix.Rmdir(root)
}
