package driver

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
)

// A barrier counts the calls that have reached it, and holds them until their context ends.
type barrier struct{ calls atomic.Int32 }

func (b *barrier) hold(ctx context.Context) error {
	b.calls.Add(1)
	<-ctx.Done()

	return ctx.Err()
}

type blockedMounts struct {
	Mounts
	*barrier
}

func (m blockedMounts) Mount(ctx context.Context, _, _, _ string, _ bool) error { return m.hold(ctx) }

type blockedDatasets struct {
	Datasets
	*barrier
}

func (d blockedDatasets) Create(ctx context.Context, _ string, _ int64, _ func(string) error) error {
	return d.hold(ctx)
}

func TestShare_serializesConflictingCalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var mounts, datasets barrier
		d := Share(Driver{Mounts: blockedMounts{barrier: &mounts}, Datasets: blockedDatasets{barrier: &datasets}})

		for _, volume := range []string{"a", "a", "b"} {
			go func() { _ = d.Mounts.Mount(t.Context(), volume, "/root", "/data", false) }()
			go func() { _ = d.Datasets.Create(t.Context(), volume, 0, nil) }()
		}

		synctest.Wait()

		if mounts.calls.Load() != 1 || datasets.calls.Load() != 2 {
			t.Errorf("got %d mounts and %d creations at once, want 1 and 2", mounts.calls.Load(), datasets.calls.Load())
		}
	})
}
