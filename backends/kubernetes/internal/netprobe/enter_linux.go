package netprobe

import (
	"fmt"
	"runtime"

	"github.com/vishvananda/netns"
)

// enter calls f on a thread in the network. A socket stays in the network in which it was opened.
func (n Network) enter(f func() error) error {
	if n == Own {
		return f()
	}

	result := make(chan error)
	go func() { result <- n.visit(f) }()

	return <-result
}

// visit needs a goroutine of its own. If its thread cannot return, it stays locked, and ends with that.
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
