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

// The limit on data does not cover mmap(2), so it is one on the address space. Go reserves some of that.
const (
	memoryOption   = "-v"
	reservedMemory = 2 << 30
)

// Isolates reports whether a Sandbox keeps a program from other files.
func Isolates() bool { return os.Geteuid() == 0 }

// Self returns the path of this program.
func Self() (string, error) { return os.Executable() }

// LimitSelf lets this process allocate a number of bytes.
func LimitSelf(size uint64) error {
	var limit unix.Rlimit
	if err := unix.Getrlimit(unix.RLIMIT_AS, &limit); err != nil {
		return err
	}

	limit.Cur = min(limit.Cur, int64(size+reservedMemory))

	return unix.Setrlimit(unix.RLIMIT_AS, &limit)
}

func hostMemory() uint64 {
	size, _ := unix.SysctlUint64("hw.physmem") // the minimum then applies

	return size
}

// roots has the root directory of each sandbox, named PID-RANDOM after the process that has made it.
const roots = "/var/run/keel-sandboxes"

// placeOf keeps the path, which is then also right for a privileged program.
func placeOf(dir string, _ int) string { return dir }

// systemShares returns what programs need to start, to resolve names and to trust servers. nullfs(4) does not
// show the file systems below its source, so these are narrower than /usr.
func systemShares() []share {
	return existingShares(
		"/bin", "/lib", "/libexec", "/usr/bin", "/usr/lib", "/usr/local/bin", "/usr/local/lib",
		"/var/run/ld-elf.so.hints", "/etc/passwd", "/etc/pwd.db", "/etc/group",
		"/etc/hosts", "/etc/nsswitch.conf", "/etc/resolv.conf",
		"/etc/ssl", "/usr/share/certs", "/usr/local/etc/ssl", "/usr/local/share/certs",
	)
}

// run uses chroot(8). In a jail, restic would not see the other processes, and would take their locks for stale.
func (s *Sandbox) run(argv []string, start func(argv []string) error) error {
	// Keel's own program has to see the mounts in a volume, and follows no symlink.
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

	// An empty file is enough for redirections. devfs(4) has the host's disks unless a ruleset is loaded.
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

// mount calls nmount(2). The options are pairs of a name and a value. Only mount -v lists the result.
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

// removeRoot deletes no file, because a volume may still be mounted there. RemoveAbandoned gets what is left.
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
