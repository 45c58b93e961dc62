package command

import (
	"os"
	"path/filepath"
	"runtime"

	"golang.org/x/sys/unix"
)

// canEnter reports whether this system has namespaces.
const canEnter = true

// A namespace of the host that commands run in.
type namespace struct {
	name string // in /proc/PID/ns
	flag int
}

// namespaces lists them in the order of entry. After mnt, the root is the host's.
func namespaces() []namespace {
	return []namespace{
		{"ipc", unix.CLONE_NEWIPC},
		{"uts", unix.CLONE_NEWUTS},
		{"net", unix.CLONE_NEWNET},
		{"pid", unix.CLONE_NEWPID},
		{"mnt", unix.CLONE_NEWNS},
	}
}

// isIn reports whether this process has the namespaces of another, given by its directory in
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

// enter calls start in the namespaces of a process, given by its directory in /proc.
// There start opens paths and creates child processes as that process would. start has
// its own thread, so other goroutines are not affected. An *EntryError means that start
// was not called.
func enter(process string, start func() error) error {
	done := make(chan error, 1)
	go func() {
		runtime.LockOSThread() // never unlocked: the thread exits with this goroutine

		if unix.Gettid() != os.Getpid() {
			done <- startInside(process, start)
			return
		}

		// The main thread cannot end, and /proc/self shows its mounts. While this
		// goroutine blocks it, the new one gets another thread.
		done <- enter(process, start)
		runtime.UnlockOSThread()
	}()

	return <-done
}

// startInside moves this thread into the namespaces and calls start.
func startInside(process string, start func() error) error {
	refused := func(name string, err error) error {
		return &EntryError{Into: "the " + name + " namespace of " + process, Reason: err.Error() + ": " + privileges}
	}

	// Open all first: inside, /proc may differ or be missing.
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
