package manager_test

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tlspu/keel/backends/jail/driver/memory"
	"github.com/tlspu/keel/backends/jail/manager"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/wait"
	"github.com/tlspu/keel/test/support/must"
)

func TestWakeOnExit_restartsAtOnceButBacksOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		machine := memory.New(t.TempDir(), time.Now)
		must.NoError(t, machine.AddImage(t.Context(), pool+"/keel/"+image))

		tree := must.Get(host.OpenTree(t.TempDir()))
		t.Cleanup(func() { _ = tree.Close() })

		// The first run lasts until between two regular passes, and each later one for 10 ms.
		const firstRun = 62 * time.Second

		drv := machine.Driver()
		drv.AwaitExit = func(ctx context.Context, jail string) bool {
			lifetime := 10 * time.Millisecond
			if machine.Starts(jail) == 1 {
				lifetime = firstRun
			}

			return wait.Sleep(ctx, lifetime) == nil && machine.MarkExited(ctx, jail, 1) == nil
		}

		options := manager.Options{Driver: drv, Store: manager.NewStore(tree), Pool: pool, Now: time.Now, Done: func(drift.Result) {}}
		m := must.Get(manager.NewManager(t.Context(), options))

		var running sync.WaitGroup
		running.Go(func() { _ = m.Run(t.Context()) })
		t.Cleanup(running.Wait)

		must.Get(m.Apply(t.Context(), spec("web", nil), false))

		<-time.After(firstRun + 200*time.Millisecond)

		if starts := machine.Starts("keel-web"); starts != 2 {
			t.Errorf("%d starts just after the first crash, want 2", starts)
		}

		<-time.After(time.Minute)

		if starts := machine.Starts("keel-web"); starts < 5 || starts > 8 {
			t.Errorf("%d starts in a crash loop of a minute, want 5 to 8", starts)
		}
	})
}
