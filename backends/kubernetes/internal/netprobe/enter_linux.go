package netprobe

import (
	"fmt"
	"runtime"

	"github.com/vishvananda/netns"
)

// enter calls f on a thread that is in this network namespace. A socket that f opens stays in that namespace, so the
// caller can use the socket from any thread afterwards.
func (n Network) enter(f func() error) error {
	if n == Own {
		return f()
	}

	result := make(chan error)
	go func() { result <- n.visit(f) }()

	return <-result
}

// visit moves the current thread into this network namespace, calls f, and moves the thread back. It must run in a
// goroutine of its own: if the thread cannot be moved back, it stays locked, so that Go discards the thread when the
// goroutine ends.
func (n Network) visit(f func() error) error {
	target, err := netns.GetFromPath(string(n))
	if err != nil {
		return fmt.Errorf("open the pod's network: %w", err)
	}
	defer target.Close() //nolint:errcheck // only read

	runtime.LockOSThread()

	home, err := netns.GetFromPath("/proc/thread-self/ns/net")
	if err != nil {
		return err
	}
	defer home.Close() //nolint:errcheck // only read

	defer func() {
		if netns.Set(home) == nil {
			runtime.UnlockOSThread()
		}
	}()

	if err := netns.Set(target); err != nil {
		return fmt.Errorf("enter the pod's network: %w", err)
	}

	return f()
}
