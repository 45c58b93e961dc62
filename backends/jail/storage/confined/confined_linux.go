package confined

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"runtime"
	"slices"

	"golang.org/x/sys/unix"
)

const (
	memoryOption   = "-d"
	reservedMemory = 0
)

// Isolates reports whether a Sandbox really hides the files that are not shared. That requires CAP_SYS_ADMIN, which
// every agent that can run jails has.
func Isolates() bool {
	var sets [2]unix.CapUserData

	err := unix.Capget(&unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}, &sets[0])

	return err != nil || sets[0].Effective&(1<<unix.CAP_SYS_ADMIN) != 0
}

// Self returns a path to this program that works in a privileged Sandbox, even after an upgrade has replaced the
// binary.
func Self() (string, error) { return "/proc/self/exe", nil }

// LimitSelf limits the memory of this process to its current use plus the given number of bytes. It also makes the
// process the first victim of the OOM killer.
func LimitSelf(size uint64) error {
	statm, err := os.ReadFile("/proc/self/statm")
	if err != nil {
		return err
	}

	var other, dataPages uint64
	if _, err := fmt.Sscan(string(statm), &other, &other, &other, &other, &other, &dataPages); err != nil {
		return err
	}

	var limit unix.Rlimit
	if err := unix.Getrlimit(unix.RLIMIT_DATA, &limit); err != nil {
		return err
	}

	limit.Cur = min(limit.Cur, size+dataPages*uint64(os.Getpagesize()))

	return errors.Join(unix.Setrlimit(unix.RLIMIT_DATA, &limit), os.WriteFile("/proc/self/oom_score_adj", []byte("1000"), 0))
}

func hostMemory() uint64 {
	var info unix.Sysinfo_t
	_ = unix.Sysinfo(&info) // after an error, MaxMemory uses its minimum

	return info.Totalram * uint64(info.Unit)
}

// systemShares returns the files that programs need to start, resolve host names and verify certificates.
func systemShares() []share {
	return existingShares(
		"/bin", "/sbin", "/lib", "/lib64", "/usr", "/nix/store", os.DevNull,
		"/etc/alternatives", "/etc/ld.so.cache", "/etc/passwd", "/etc/group",
		"/etc/hosts", "/etc/nsswitch.conf", "/etc/resolv.conf",

		// The rest of /etc/ssl and /etc/pki is not shared, because hosts keep their private keys there.
		"/etc/ssl/certs", "/etc/ssl/cert.pem", "/etc/ssl/ca-bundle.pem", "/etc/pki/tls/certs", "/etc/pki/ca-trust",
		"/etc/ca-certificates", "/var/lib/ca-certificates",
	)
}

// placeOf returns the path of a shared directory in the sandbox, such as /files0. The second argument is the number of
// earlier shares.
func placeOf(_ string, others int) string { return fmt.Sprint("/files", others) }

// RemoveAbandoned does nothing on Linux, because the kernel removes a sandbox when its last process exits.
func RemoveAbandoned() {}

func (s *Sandbox) run(argv []string, start func(argv []string) error) error {
	return s.enter(func() error { return start(argv) })
}

// enter moves a dedicated thread into the sandbox, and calls the given function on that thread. Any process that the
// function starts inherits the sandbox.
func (s *Sandbox) enter(start func() error) error {
	if !Isolates() {
		return start()
	}

	result := make(chan error)

	go func() {
		runtime.LockOSThread() // never unlocked, so the confined thread exits with this goroutine

		// Never confine the main thread, because /proc/self describes it. While this goroutine keeps the main thread
		// locked, the recursive call has to run on another thread.
		if unix.Gettid() == unix.Getpid() {
			defer runtime.UnlockOSThread()

			result <- s.enter(start)

			return
		}

		if err := s.confineThread(); err != nil {
			result <- fmt.Errorf("prepare a sandbox: %w", err)
			return
		}

		result <- start()
	}()

	return <-result
}

// newRoot is the mount point on which the new root is assembled. Any existing directory would do.
const newRoot = "/dev"

func (s *Sandbox) confineThread() error {
	shares := append(systemShares(), s.shares...)

	// Clone the sources before leaving the mount namespace. A source may name a file descriptor, whose mount can only
	// be cloned in the original namespace.
	var trees []int

	for _, one := range shares {
		tree, err := unix.OpenTree(unix.AT_FDCWD, one.source, unix.OPEN_TREE_CLONE|unix.OPEN_TREE_CLOEXEC|unix.AT_RECURSIVE)
		if err != nil {
			return &fs.PathError{Op: "open", Path: one.source, Err: err}
		}
		defer unix.Close(tree) //nolint:errcheck // O_PATH

		trees = append(trees, tree)
	}

	if err := s.makeRoot(); err != nil {
		return err
	}

	for i, one := range shares {
		if err := one.attach(trees[i]); err != nil {
			return &fs.PathError{Op: "mount", Path: one.source, Err: err}
		}
	}

	return s.dropCapabilities()
}

// makeRoot gives this thread an empty root, with space for temporary files.
func (s *Sandbox) makeRoot() error {
	namespaces := unix.CLONE_NEWNS
	if !s.Network {
		namespaces |= unix.CLONE_NEWNET
	}

	if err := unix.Unshare(namespaces); err != nil {
		return os.NewSyscallError("unshare", err)
	}

	if err := unix.Mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, ""); err != nil {
		return os.NewSyscallError("mount", err)
	}

	if err := unix.Mount("tmpfs", newRoot, "tmpfs", unix.MS_NODEV|unix.MS_NOSUID, "size=1g,nr_inodes=10k"); err != nil {
		return os.NewSyscallError("mount", err)
	}

	if err := errors.Join(os.Mkdir(newRoot+"/tmp", 0o700), os.Mkdir(newRoot+"/proc", 0o700), unix.Chdir(newRoot)); err != nil {
		return err
	}

	if s.Privileged {
		if err := unix.Mount("proc", "proc", "proc", unix.MS_NODEV|unix.MS_NOSUID|unix.MS_NOEXEC, "subset=pid"); err != nil {
			return os.NewSyscallError("mount", err)
		}
	}

	if err := unix.PivotRoot(".", "."); err != nil {
		return os.NewSyscallError("pivot_root", err)
	}

	return os.NewSyscallError("umount", unix.Unmount(".", unix.MNT_DETACH))
}

func (s share) attach(tree int) error {
	attr := unix.MountAttr{Attr_set: unix.MOUNT_ATTR_NOSUID, Propagation: unix.MS_PRIVATE}
	if s.source != os.DevNull {
		attr.Attr_set |= unix.MOUNT_ATTR_NODEV
	}

	if !s.writable {
		attr.Attr_set |= unix.MOUNT_ATTR_RDONLY
	}

	if err := unix.MountSetattr(tree, "", unix.AT_EMPTY_PATH|unix.AT_RECURSIVE, &attr); err != nil {
		return err
	}

	var st unix.Stat_t
	if err := unix.Fstat(tree, &st); err != nil {
		return err
	}

	if err := makeMountPoint(s.target, st.Mode&unix.S_IFMT == unix.S_IFDIR); err != nil {
		return err
	}

	return unix.MoveMount(tree, "", unix.AT_FDCWD, s.target, unix.MOVE_MOUNT_F_EMPTY_PATH)
}

// dropCapabilities restricts the children of this thread to the capabilities that are needed to copy any file with its
// attributes.
func (s *Sandbox) dropCapabilities() error {
	kept := []uintptr{unix.CAP_CHOWN, unix.CAP_DAC_OVERRIDE, unix.CAP_FOWNER, unix.CAP_FSETID, unix.CAP_SETFCAP, unix.CAP_MKNOD}
	if s.Privileged {
		kept = append(kept, unix.CAP_SYS_ADMIN)
	}

	for capability := range uintptr(64) {
		if slices.Contains(kept, capability) {
			continue
		}

		// EINVAL: the kernel has no such capability.
		if err := unix.Prctl(unix.PR_CAPBSET_DROP, capability, 0, 0, 0); err != nil && !errors.Is(err, unix.EINVAL) {
			return os.NewSyscallError("prctl", err)
		}
	}

	return nil
}
