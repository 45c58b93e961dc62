package task

import (
	"context"
	"sync"
)

// A Lock is a mutex whose wait can be cancelled with a context. Create one with NewLock.
type Lock chan struct{}

// NewLock returns an unlocked Lock.
func NewLock() Lock { return make(Lock, 1) }

// TryAcquire takes the lock if it is free, and reports whether it succeeded.
func (l Lock) TryAcquire() bool {
	select {
	case l <- struct{}{}:
		return true
	default:
		return false
	}
}

// Acquire waits for the lock and takes it. It returns ctx.Err() if ctx is done while the lock is held by someone else.
// A free lock is taken even if ctx is already done.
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

// Locks provides a separate lock for each name. The zero value is ready for use.
type Locks struct {
	held sync.Map // for each locked name, a channel that is closed when the lock is released
}

// With calls f while holding the lock for name. It returns ctx.Err() if ctx is done while that lock is held by someone
// else.
func (l *Locks) With(ctx context.Context, name string, f func() error) error {
	released := make(chan struct{})

	for {
		other, isHeld := l.held.LoadOrStore(name, released)
		if !isHeld {
			break
		}

		select {
		case <-other.(chan struct{}):
		case <-ctx.Done():
			return ctx.Err()
		}
	}

	defer close(released)
	defer l.held.Delete(name)

	return f()
}

// IsHeld reports whether someone holds the lock for name at this moment.
func (l *Locks) IsHeld(name string) bool {
	_, isHeld := l.held.Load(name)

	return isHeld
}
