package task

import (
	"context"
)

// A Lock is a mutex whose waiters can give up.
type Lock chan struct{}

// NewLock returns a Lock that is free.
func NewLock() Lock { return make(Lock, 1) }

// TryAcquire takes the lock if it is free, and reports whether it was.
func (l Lock) TryAcquire() bool {
	select {
	case l <- struct{}{}:
		return true
	default:
		return false
	}
}

// Acquire returns ctx.Err() if ctx is done while another holds the lock.
func (l Lock) Acquire(ctx context.Context) error {
	if l.TryAcquire() {
		return nil
	}

	select {
	case l <- struct{}{}:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Release frees the lock. Any goroutine may call it.
func (l Lock) Release() { <-l }

// With calls f with the lock held.
func (l Lock) With(ctx context.Context, f func() error) error {
	if err := l.Acquire(ctx); err != nil {
		return err
	}

	defer l.Release()

	return f()
}
