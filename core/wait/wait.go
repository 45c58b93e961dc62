// Package wait sleeps, polls and wakes up loops. Every wait ends when its context is done.
//
// A [Poll] repeats a check until a condition is met, a [Signal] wakes a loop when there is work, and [Announce] tells
// the user what a slow command is waiting for. Agents, drivers and commands throughout Keel use this package.
package wait

import (
	"context"
	"errors"
	"time"
)

// ErrTimeout is returned by [Poll.Until] when the condition was not met within Poll.Timeout.
var ErrTimeout = errors.New("timed out")

// Sleep waits for d. It returns ctx.Err() as soon as ctx is done, also if d is zero or negative.
func Sleep(ctx context.Context, d time.Duration) error {
	var never Signal

	return never.Wait(ctx, d)
}

// A Signal tells one loop that there is work. Notifications that arrive while the loop is busy
// are merged into one, and none is lost.
//
// A loop that waits for several things receives from the Signal in a select statement.
// A nil Signal never fires.
type Signal chan struct{}

// NewSignal returns a Signal with no pending notification.
func NewSignal() Signal {
	return make(Signal, 1)
}

// Notify wakes the loop, or makes its next wait return at once. It never blocks and is safe for
// concurrent use.
func (s Signal) Notify() {
	select {
	case s <- struct{}{}:
	default: // the previous notification is still pending
	}
}

// Wait returns nil after a notification or when the time limit has passed, whichever comes first. It returns ctx.Err()
// as soon as ctx is done.
func (s Signal) Wait(ctx context.Context, limit time.Duration) error {
	// A timer of zero length crashes the race detector under synctest (golang/go#78156).
	if limit <= 0 {
		return ctx.Err()
	}

	timer := time.NewTimer(limit)
	defer timer.Stop()

	select {
	case <-ctx.Done():
	case <-s:
	case <-timer.C:
	}

	return ctx.Err()
}

// Poll describes how often, and for how long, a condition is checked.
type Poll struct {
	// Interval is the pause between two checks. It must be positive.
	Interval time.Duration

	// MaxInterval, if set, makes each pause an eighth longer than the previous one, up to this
	// limit. Use it for a condition that is usually met at once, but sometimes takes long.
	MaxInterval time.Duration

	// Timeout limits the whole wait, but does not interrupt a check. Zero means no limit.
	Timeout time.Duration
}

// Until calls the check function at once, and again after each pause. It stops when the function reports that it is
// done, or fails.
//
// Until returns nil, the function's error, ctx.Err() or [ErrTimeout]. The condition is checked a last time when the
// timeout expires, so a process that was suspended does not time out needlessly.
func (p Poll) Until(ctx context.Context, check func() (done bool, err error)) error {
	start := time.Now() //nolint:forbidigo // the pauses use this clock too, and tests replace it with synctest
	interval := p.Interval

	for {
		done, err := check()
		if done || err != nil {
			return err
		}

		pause := interval
		if p.Timeout > 0 {
			remaining := p.Timeout - time.Since(start)
			if remaining <= 0 {
				return ErrTimeout
			}

			pause = min(pause, remaining)
		}

		if err := Sleep(ctx, pause); err != nil {
			return err
		}

		if p.MaxInterval > 0 {
			interval = min(interval+interval/8, p.MaxInterval)
		}
	}
}
