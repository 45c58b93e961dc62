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

// A throttle limits how many runs begin to change the host at the same time. After a reboot, hundreds of simultaneous
// starts would exceed their timeouts. A run loses its slot after throttleLease even if the run is not finished, so slow
// runs cannot keep the others waiting.
type throttle chan struct{}

func newThrottle() throttle { return make(throttle, throttleSlots) }

// enter waits for a slot, or until ctx is done. Call the returned function at the end of the run.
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
