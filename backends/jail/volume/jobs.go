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

// backgroundJobs runs the slow repository requests that a jail needs before it can start on a volume, such as looking
// for earlier backups. There is at most one job for each volume.
type backgroundJobs struct {
	store  *store
	chosen sync.Map // the volumes that an operator has allowed to start empty

	mu       sync.Mutex
	byVolume map[string]*backgroundJob
}

type backgroundJob struct {
	declared DeclaredBackup
	activity string
	err      error
	ended    time.Time // zero while the job runs
	unwanted wait.Signal
}

// result returns the latest result of a volume's job, without blocking. It starts the given function in the background
// if the volume has no job yet. It starts the function again if the activity or the Secret has changed, or if the
// result is older than answerLifetime. While the job runs, the result is the error of the previous attempt if there was
// one, and otherwise ErrPreparing.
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

	// The task only fails to start if the agent is shutting down.
	b.store.Tasks.TryStart(func(ctx context.Context) {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()

		go func() {
			defer cancel()

			_ = next.unwanted.Wait(ctx, CopyTimeout) // cancel the work after either a notification or the timeout
		}()

		err := task.Recovered(func() error { return work(ctx) })

		b.mu.Lock()
		defer b.mu.Unlock()

		next.err = err
		next.ended = b.store.Now()
	})
}

// declared returns the backup settings of the jail that is waiting for a volume. It returns false if there is no job
// for the volume, or if the job's jail no longer declares the volume.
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
