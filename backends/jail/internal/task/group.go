// Package task ties the goroutines of a jail agent to its lifetime, and has locks for them.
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

// A Group runs the background goroutines of an agent. They get the context of [Group.Run], and not the context of a
// request, so a client that disconnects interrupts no change. Run waits for all of them.
type Group struct {
	started chan struct{} // closed once ctx is set
	ctx     context.Context
	running sync.WaitGroup

	mu      sync.Mutex
	stopped bool
}

// NewGroup returns a Group that accepts tasks once Run is called.
func NewGroup() *Group { return &Group{started: make(chan struct{})} }

// Run starts the loops and accepts tasks until ctx is done. It then waits for all of them.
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

// TryStart runs a task in the background. It reports false before and after Run.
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

// Start is like TryStart, but waits for Run. It returns ctx.Err() or ErrStopped if it has
// not started the task.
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

// Call starts a task and returns its error, or that of Start, or ErrContinues.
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

// During runs a task that is cancelled with ctx and after timeout too, and returns its error once it has ended.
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

// Recovered turns a panic into an error, so that one request cannot end the agent.
func Recovered(f func() error) (err error) {
	defer func() {
		if value := recover(); value != nil {
			err = fmt.Errorf("internal error: %v", value)
		}
	}()

	return f()
}
