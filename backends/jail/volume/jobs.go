package volume

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/tlspu/keel/backends/jail/internal/secret"
	"github.com/tlspu/keel/backends/jail/internal/task"
	"github.com/tlspu/keel/core/wait"
)

// backgroundJobs uses repositories in the background, for jails that wait for a volume.
type backgroundJobs struct {
	store  *store
	chosen sync.Map // the volumes that an operator lets start empty

	mu       sync.Mutex
	byVolume map[string]*backgroundJob
}

type backgroundJob struct {
	declared DeclaredBackup
	activity string
	err      error
	ended    time.Time // zero while it runs
	unwanted wait.Signal
}

// result returns what work has recently returned, and starts it if necessary. Until the first result, that is
// ErrPreparing.
func (b *backgroundJobs) result(declared DeclaredBackup, activity string, work func(context.Context) error) error {
	b.mu.Lock()
	defer b.mu.Unlock()

	next := &backgroundJob{declared: declared, activity: activity, err: ErrPreparing.Withf("%s", activity)}

	if last := b.byVolume[declared.Volume]; last != nil {
		isSame := last.activity == activity && secret.Equal(last.declared.Values, declared.Values)
		isRecent := last.ended.IsZero() || b.store.Now().Sub(last.ended).Abs() < answerLifetime

		if isSame && isRecent {
			return last.err
		}

		if isSame && last.err != nil {
			next.err = last.err
		}

		last.unwanted.Notify()
	}

	b.byVolume[declared.Volume] = next
	b.start(next, work)

	return next.err
}

func (b *backgroundJobs) start(next *backgroundJob, work func(context.Context) error) {
	next.unwanted = wait.NewSignal()

	// It only fails to start if the agent is ending.
	b.store.Tasks.TryStart(func(ctx context.Context) {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()

		go func() {
			defer cancel()

			_ = next.unwanted.Wait(ctx, CopyTimeout) // the work ends in any case
		}()

		err := task.Recovered(func() error { return work(ctx) })

		b.mu.Lock()
		defer b.mu.Unlock()

		next.err = err
		next.ended = b.store.Now()
	})
}

// declared returns the backup of a jail that still waits for a volume.
func (b *backgroundJobs) declared(volume string) (DeclaredBackup, bool) {
	b.mu.Lock()
	last := b.byVolume[volume]
	b.mu.Unlock()

	if last == nil || !slices.Contains(usersOf(b.store.Jails.List(), volume), last.declared.Jail) {
		return DeclaredBackup{}, false
	}

	return last.declared, true
}

func (b *backgroundJobs) forget(volume string) {
	b.chosen.Delete(volume)

	b.mu.Lock()
	defer b.mu.Unlock()

	if last := b.byVolume[volume]; last != nil {
		last.unwanted.Notify()
	}

	delete(b.byVolume, volume)
}
