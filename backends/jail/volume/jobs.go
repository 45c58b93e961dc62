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

// errands uses repositories in the background, for jails that wait for a volume.
type errands struct {
	options *Options
	chosen  sync.Map // the volumes that an operator lets start empty

	mu       sync.Mutex
	byVolume map[string]*errand
}

type errand struct {
	declared DeclaredBackup
	activity string
	err      error
	ended    time.Time // zero while it runs
	unwanted wait.Signal
}

// result returns what work has recently returned, and starts it if necessary. Until the first result, that is
// ErrPreparing.
func (e *errands) result(declared DeclaredBackup, activity string, work func(context.Context) error) error {
	e.mu.Lock()
	defer e.mu.Unlock()

	next := &errand{declared: declared, activity: activity, err: ErrPreparing.Withf("%s", activity)}

	if last := e.byVolume[declared.Volume]; last != nil {
		isSame := last.activity == activity && secret.Equal(last.declared.Values, declared.Values)
		isRecent := last.ended.IsZero() || e.options.Now().Sub(last.ended).Abs() < answerLifetime

		if isSame && isRecent {
			return last.err
		}

		if isSame && last.err != nil {
			next.err = last.err
		}

		last.unwanted.Notify()
	}

	e.byVolume[declared.Volume] = next
	e.start(next, work)

	return next.err
}

func (e *errands) start(next *errand, work func(context.Context) error) {
	next.unwanted = wait.NewSignal()

	// It only fails to start if the agent is ending.
	e.options.Tasks.TryStart(func(ctx context.Context) {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()

		go func() {
			defer cancel()

			_ = next.unwanted.Wait(ctx, CopyTimeout) // the work ends in any case
		}()

		err := task.Recovered(func() error { return work(ctx) })

		e.mu.Lock()
		defer e.mu.Unlock()

		next.err = err
		next.ended = e.options.Now()
	})
}

// declared returns the backup of a jail that still waits for a volume.
func (e *errands) declared(volume string) (DeclaredBackup, bool) {
	e.mu.Lock()
	last := e.byVolume[volume]
	e.mu.Unlock()

	if last == nil || !slices.Contains(usersOf(e.options.Jails.List(), volume), last.declared.Jail) {
		return DeclaredBackup{}, false
	}

	return last.declared, true
}

func (e *errands) forget(volume string) {
	e.chosen.Delete(volume)

	e.mu.Lock()
	defer e.mu.Unlock()

	if last := e.byVolume[volume]; last != nil {
		last.unwanted.Notify()
	}

	delete(e.byVolume, volume)
}
