package netthread

import (
	"os"
	"runtime"

	"golang.org/x/sys/unix"
)

// Run calls f on a locked OS thread, so that f can safely switch to another network namespace. The function receives
// the thread's original namespace. Run switches the thread back to that namespace afterwards.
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

		// If the thread cannot switch back, leave it locked. The runtime then ends the thread with this goroutine,
		// instead of reusing it in the wrong namespace.
		if unix.Setns(int(host.Fd()), unix.CLONE_NEWNET) == nil {
			runtime.UnlockOSThread()
		}

		done <- err
	}()

	return <-done
}

// In calls f in the network namespace at path. Goroutines that f starts do not run in that namespace.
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
