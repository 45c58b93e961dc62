package command

import (
	"os"
	"path/filepath"
	"runtime"

	"golang.org/x/sys/unix"
)

// canEnter reports whether this system has namespaces.
const canEnter = true

// A namespace is one of the Linux namespaces of the host, such as mnt, which Keel enters to run a command.
type namespace struct {
	name string // in /proc/PID/ns
	flag int
}

// namespaces lists the namespaces in the order in which they are entered. Entering mnt, the last, changes the root
// directory to the host's.
func namespaces() []namespace {
	return []namespace{
		{"ipc", unix.CLONE_NEWIPC},
		{"uts", unix.CLONE_NEWUTS},
		{"net", unix.CLONE_NEWNET},
		{"pid", unix.CLONE_NEWPID},
		{"mnt", unix.CLONE_NEWNS},
	}
}

// isIn reports whether this process is in the same namespaces as another process, which is given by its directory in
// /proc.
func isIn(process string) bool {
	for _, ns := range namespaces() {
		same, err := sameFile(filepath.Join(process, "ns", ns.name), filepath.Join("/proc/self/ns", ns.name))
		if err != nil || !same {
			return false
		}
	}

	return true
}

// enter calls a function in the namespaces of a process, which is given by its directory in /proc. The function then
// opens paths and creates child processes as that process would. It runs on a thread of its own, so other goroutines
// are not affected. An *EntryError means that the function was not called.
func enter(process string, start func() error) error {
	done := make(chan error, 1)
	go func() {
		runtime.LockOSThread() // never unlocked: the thread exits with this goroutine

		if unix.Gettid() != os.Getpid() {
			done <- startInside(process, start)
			return
		}

		// This is the main thread, which must not change namespaces: it cannot exit, and /proc/self shows its mounts.
		// Retry in a new goroutine, which gets another thread because this goroutine keeps the main thread locked.
		done <- enter(process, start)
		runtime.UnlockOSThread()
	}()

	return <-done
}

// startInside moves this thread into the namespaces of a process, and then calls the given function.
func startInside(process string, start func() error) error {
	refused := func(name string, err error) error {
		return &EntryError{Into: "the " + name + " namespace of " + process, Reason: err.Error() + ": " + privileges}
	}

	// Open all namespace files before entering any, because /proc may differ or be missing inside.
	var inside []*os.File
	defer func() {
		for _, f := range inside {
			_ = f.Close()
		}
	}()

	for _, ns := range namespaces() {
		f, err := os.Open(filepath.Join(process, "ns", ns.name))
		if err != nil {
			return refused(ns.name, err)
		}

		inside = append(inside, f)
	}

	// setns(mnt) fails for a thread that shares its root and working directory.
	if err := unix.Unshare(unix.CLONE_FS); err != nil {
		return refused("mnt", err)
	}

	for i, ns := range namespaces() {
		if err := unix.Setns(int(inside[i].Fd()), ns.flag); err != nil {
			return refused(ns.name, os.NewSyscallError("setns", err))
		}
	}

	return start()
}
