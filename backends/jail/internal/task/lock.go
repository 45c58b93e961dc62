package task

import (
	"context"
	"sync"
)

// A Lock is a mutex for which a context limits the wait.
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

// Locks has a Lock for each name. The zero value is ready for use.
type Locks struct {
	held sync.Map // by name, a channel that is closed at the release
}

// With calls f with the lock of a name held. It returns ctx.Err() if ctx is done while another holds that.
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
