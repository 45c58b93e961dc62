// Package task manages the goroutines of a jail agent. A [Group] runs background work and waits for it when the agent
// stops. [Lock] and [Locks] are mutexes whose wait can be cancelled with a context. The jail manager, the volume
// manager and the drivers use them.
package task

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"
)

// ErrStopped is the error for work that is refused or abandoned because the agent is stopping.
var ErrStopped = errors.New("the reconcile loop has stopped")

// A Group runs the background goroutines of an agent. A task gets the context of [Group.Run] instead of the context of
// a request, so a client that disconnects does not interrupt a change. [Group.During] is the exception. Run waits for
// all tasks.
type Group struct {
	started chan struct{} // closed once ctx is set
	ctx     context.Context
	running sync.WaitGroup

	mu      sync.Mutex
	stopped bool
}

// NewGroup returns a Group that accepts tasks once Run is called.
func NewGroup() *Group { return &Group{started: make(chan struct{})} }

// Run starts each loop in a goroutine, and accepts tasks until ctx is done. It then waits for all loops and tasks to
// return.
func (g *Group) Run(ctx context.Context, loops ...func(context.Context)) {
	g.ctx = ctx
	close(g.started)

	for _, loop := range loops {
		g.running.Go(func() { loop(ctx) })
	}

	<-ctx.Done()

	g.mu.Lock()
	g.stopped = true
	g.mu.Unlock()

	g.running.Wait()
}

// TryStart runs a task in the background. It returns false without running the task if Run has not been called yet, or
// the Group has stopped.
func (g *Group) TryStart(task func(context.Context)) bool {
	select {
	case <-g.started:
	default:
		return false
	}

	g.mu.Lock()
	defer g.mu.Unlock()

	if g.stopped {
		return false
	}

	g.running.Go(func() { task(g.ctx) })

	return true
}

// Start is like TryStart, but first waits until Run has been called. If the task is not started, Start returns
// ctx.Err() or ErrStopped.
func (g *Group) Start(ctx context.Context, task func(context.Context)) error {
	select {
	case <-g.started:
	case <-ctx.Done():
	}

	if err := ctx.Err(); err != nil {
		return err
	}

	if !g.TryStart(task) {
		return ErrStopped
	}

	return nil
}

// ErrContinues is returned by Call if the caller has stopped waiting for its task.
var ErrContinues = errors.New("the change continues in the background")

// Call starts a task as Start does, waits for it, and returns its error. If ctx is done first, Call returns
// ErrContinues, and the task keeps running.
func (g *Group) Call(ctx context.Context, task func(context.Context) error) error {
	done := make(chan error, 1)

	err := g.Start(ctx, func(ctx context.Context) {
		done <- Recovered(func() error { return task(ctx) })
	})
	if err != nil {
		return err
	}

	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return ErrContinues
	}
}

// During runs a task that should only last as long as its caller waits. The task is cancelled when ctx is done, when
// the timeout has passed, or when the Group stops. Unlike Call, During always waits for the task to end, and then
// returns its error.
func (g *Group) During(ctx context.Context, timeout time.Duration, task func(context.Context) error) error {
	done := make(chan error, 1)

	err := g.Start(ctx, func(running context.Context) {
		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		defer context.AfterFunc(running, cancel)()

		done <- Recovered(func() error { return task(ctx) })
	})
	if err != nil {
		return err
	}

	return <-done
}

// Recovered calls f and turns a panic into an error, so that one request cannot crash the agent.
func Recovered(f func() error) (err error) {
	defer func() {
		if value := recover(); value != nil {
			err = fmt.Errorf("internal error: %v", value)
		}
	}()

	return f()
}
