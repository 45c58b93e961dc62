package task

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
)

func TestLock_excludesAWaiterThatGivesUp(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()

	lock := NewLock()
	err := lock.With(t.Context(), func() error {
		return lock.With(ctx, func() error { return errors.New("two holders") })
	})

	if !errors.Is(err, context.Canceled) || !lock.TryAcquire() {
		t.Errorf("With = %v, want a cancellation and then a free lock", err)
	}
}

func TestGroup_letsAChangeFinish(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		agent, stop := context.WithCancel(t.Context())
		defer stop()

		request, giveUp := context.WithCancel(t.Context())
		defer giveUp()

		g := NewGroup()
		stopped := make(chan bool, 1)

		go func() {
			g.Run(agent)
			stopped <- true
		}()

		finish := make(chan struct{})
		defer close(finish)

		err := g.Call(request, func(ctx context.Context) error {
			giveUp()

			if ctx.Err() != nil {
				t.Error("the client has interrupted the change")
			}

			<-finish
			return nil
		})
		if !errors.Is(err, ErrContinues) {
			t.Errorf("Call = %v, want %v", err, ErrContinues)
		}

		synctest.Wait()
		stop()
		synctest.Wait()

		if len(stopped) > 0 {
			t.Error("Run has returned during the change")
		}

		if g.TryStart(func(context.Context) {}) {
			t.Error("a task was accepted during the shutdown")
		}
	})
}
