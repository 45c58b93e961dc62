package manager

import (
	"context"
	"sync"
	"time"
)

const (
	throttleSlots = 8
	throttleLease = time.Second
)

// A throttle is a semaphore that limits how many jails are started or changed at the same time.
// After a reboot, hundreds of simultaneous starts would exceed their timeouts. Each permit expires
// after throttleLease, so that slow jails cannot block the others.
type throttle chan struct{}

func newThrottle() throttle { return make(throttle, throttleSlots) }

// enter blocks until the caller may start changing a jail, or until ctx is done. Call release when
// the change has ended.
func (t throttle) enter(ctx context.Context) (release func()) {
	select {
	case t <- struct{}{}:
	case <-ctx.Done():
		return func() {}
	}

	free := sync.OnceFunc(func() { <-t })
	lease := time.AfterFunc(throttleLease, free)

	return func() {
		lease.Stop()
		free()
	}
}
