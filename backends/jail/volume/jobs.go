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

// result runs work in the background for a volume, and is called repeatedly to poll for the
// outcome. While work is running, it returns ErrPreparing, or the error of the previous attempt if
// there was one. The outcome is cached for answerLifetime, or until activity or the backup's Secret
// changes. The next call then starts work again.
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

// declared returns the backup settings that were used for a volume's latest background request to
// its repository. It returns false if there was no such request, or if the jail that caused it no
// longer declares the volume.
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
