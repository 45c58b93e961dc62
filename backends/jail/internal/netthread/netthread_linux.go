package netthread

import (
	"os"
	"runtime"

	"golang.org/x/sys/unix"
)

// Run calls f on a thread that may enter another network namespace. host is its original one.
func Run(f func(host *os.File) error) error {
	done := make(chan error, 1)

	go func() {
		runtime.LockOSThread()

		host, err := os.Open("/proc/thread-self/ns/net")
		if err != nil {
			done <- err
			return
		}
		defer host.Close() //nolint:errcheck // read-only

		err = f(host)

		// A thread that cannot return stays locked, and exits with this goroutine.
		if unix.Setns(int(host.Fd()), unix.CLONE_NEWNET) == nil {
			runtime.UnlockOSThread()
		}

		done <- err
	}()

	return <-done
}

// In calls f in the namespace at a path. Only its own goroutine is there.
func In(path string, f func() error) error {
	namespace, err := os.Open(path)
	if err != nil {
		return err
	}
	defer namespace.Close() //nolint:errcheck // read-only

	return Run(func(*os.File) error {
		if err := unix.Setns(int(namespace.Fd()), unix.CLONE_NEWNET); err != nil {
			return err
		}

		return f()
	})
}
