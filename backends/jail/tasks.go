package jail

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/tlspu/keel/core/drift"
)

// tasks are the goroutines of a Manager. They get the context of Manager.Run rather than that of a
// request, so that a client that gives up interrupts no change. Run waits for all of them.
type tasks struct {
	started chan struct{} // closed once ctx is set
	ctx     context.Context
	running sync.WaitGroup

	mu      sync.Mutex
	stopped bool
}

func newTasks() *tasks { return &tasks{started: make(chan struct{})} }

// run starts the loops and accepts tasks until ctx is done. It then waits for all of them.
func (t *tasks) run(ctx context.Context, loops ...func(context.Context)) {
	t.ctx = ctx
	close(t.started)

	for _, loop := range loops {
		t.running.Go(func() { loop(ctx) })
	}

	<-ctx.Done()

	t.mu.Lock()
	t.stopped = true
	t.mu.Unlock()

	t.running.Wait()
}

// tryStart runs a task in the background. It reports false before and after run.
func (t *tasks) tryStart(task func(context.Context)) bool {
	select {
	case <-t.started:
	default:
		return false
	}

	t.mu.Lock()
	defer t.mu.Unlock()

	if t.stopped {
		return false
	}

	t.running.Go(func() { task(t.ctx) })

	return true
}

// start is like tryStart, but waits for run. It returns ctx.Err() or drift.ErrStopped if it has
// not started the task.
func (t *tasks) start(ctx context.Context, task func(context.Context)) error {
	select {
	case <-t.started:
	case <-ctx.Done():
	}

	if err := ctx.Err(); err != nil {
		return err
	}

	if !t.tryStart(task) {
		return drift.ErrStopped
	}

	return nil
}

// errContinues is returned by call if the caller has stopped waiting for its task.
var errContinues = errors.New("the change continues in the background")

// call starts a task and returns its error, or that of start, or errContinues.
func (t *tasks) call(ctx context.Context, task func(context.Context) error) error {
	done := make(chan error, 1)

	err := t.start(ctx, func(ctx context.Context) {
		done <- recovered(func() error { return task(ctx) })
	})
	if err != nil {
		return err
	}

	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return errContinues
	}
}

// during runs a task that is cancelled with ctx too, and returns its error once it has ended.
func (t *tasks) during(ctx context.Context, task func(context.Context) error) error {
	done := make(chan error, 1)

	err := t.start(ctx, func(running context.Context) {
		ctx, cancel := context.WithTimeout(ctx, copyTimeout)
		defer cancel()
		defer context.AfterFunc(running, cancel)()

		done <- recovered(func() error { return task(ctx) })
	})
	if err != nil {
		return err
	}

	return <-done
}

// recovered turns a panic into an error, so that one request cannot end the agent.
func recovered(f func() error) (err error) {
	defer func() {
		if value := recover(); value != nil {
			err = fmt.Errorf("internal error: %v", value)
		}
	}()

	return f()
}
