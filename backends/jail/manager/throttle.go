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

// A throttle spreads out the runs that change the host. After a reboot, hundreds of simultaneous
// starts would exceed their timeouts. A run releases its slot after throttleLease even if it is not
// done, so slow runs cannot keep the others waiting.
type throttle chan struct{}

func newThrottle() throttle { return make(throttle, throttleSlots) }

// enter waits for a slot, or until ctx is done. Call release at the end of the run.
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
