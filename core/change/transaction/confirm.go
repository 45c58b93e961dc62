package transaction

import (
	"context"
	"errors"
	"fmt"
	"os"
	"sync"
	"time"

	"github.com/tlspu/keel/core/accounts/session"
	"github.com/tlspu/keel/core/change/watchdog"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/wait"
)

const (
	// finishedFile is the name of the file in the Confirm watchdog's directory that holds a finishedRecord.
	finishedFile = "finished"
	// longestChange is how long the watchdog lets a command run, in addition to the time allowed for the confirmation.
	longestChange = time.Hour
)

var errTooLate = errors.New("the confirmation came too late: the last change is being reverted")

// A finishedRecord stores when a command that awaits confirmation finished its changes. Only a login after that moment
// proves that the host can still be reached.
type finishedRecord struct {
	At session.Moment `json:"at"` // 0 while the command runs, or if it was killed
}

// CheckIdle returns an error while an earlier command's change awaits its health checks or a confirmation, or is
// being rolled back.
func CheckIdle(env plugin.Env, tree *host.Tree) error {
	if err := checkDecided(watchdog.Open(tree, env, watchdog.Confirm)); err != nil {
		return err
	}

	return checkDecided(watchdog.Open(tree, env, watchdog.Apply))
}

func checkDecided(w *watchdog.Watchdog) error {
	switch phase, err := w.Phase(); {
	case err != nil:
		return err
	case phase == watchdog.Pending && w.Name() == watchdog.Confirm:
		return errors.New("the last change is not confirmed yet: run keel confirm or keel undo first")
	case phase == watchdog.Pending, phase == watchdog.Aborted:
		return errors.New("the last change is being reverted: wait until that has finished, or run keel undo")
	default:
		return nil
	}
}

// arm starts the watchdog w, which rolls back update u unless u is committed in time. It fails if w
// is still busy with an earlier update. The caller must hold the host lock.
func arm(ctx context.Context, w *watchdog.Watchdog, u watchdog.Update) error {
	if err := errors.Join(w.CheckFormat(), checkDecided(w)); err != nil {
		return err
	}

	if err := errors.Join(w.Close(ctx), w.SetKernel(ctx, nil)); err != nil {
		return err
	}

	if err := w.Begin(ctx, u); err != nil {
		return errors.Join(fmt.Errorf("start the watchdog: %w", err), disarm(ctx, w))
	}

	return nil
}

// disarm uninstalls a watchdog and deletes its directory, including the undo log.
func disarm(ctx context.Context, w *watchdog.Watchdog) error {
	if err := w.Close(context.WithoutCancel(ctx)); err != nil {
		return err
	}

	return w.Delete()
}

// every calls f at intervals in the background, until stop is called.
func every(ctx context.Context, interval time.Duration, f func(context.Context)) (stop func()) {
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))

	var running sync.WaitGroup
	running.Go(func() {
		for ctx.Err() == nil {
			f(ctx)
			_ = wait.Sleep(ctx, interval) // the loop checks ctx
		}
	})

	return func() {
		cancel()
		running.Wait()
	}
}

// A confirmation controls the Confirm watchdog, which reverts the changes of a command unless someone runs keel confirm
// in time.
type confirmation struct {
	env           plugin.Env
	watchdog      *watchdog.Watchdog
	log           *host.UndoLog
	stopHeartbeat func()
}

func armConfirmation(ctx context.Context, env plugin.Env, tree *host.Tree, within time.Duration) (*confirmation, error) {
	w := watchdog.Open(tree, env, watchdog.Confirm)

	if err := arm(ctx, w, watchdog.Update{UnhealthyTimeout: within, Deadline: within + longestChange}); err != nil {
		return nil, err
	}

	if err := w.Save(ctx, finishedFile, finishedRecord{}); err != nil {
		return nil, errors.Join(err, disarm(ctx, w))
	}

	c := &confirmation{env: env, watchdog: w, log: w.Log()}
	c.stopHeartbeat = every(ctx, min(within/4, time.Second), func(ctx context.Context) {
		_ = c.beat(ctx) // if heartbeats fail, the watchdog reverts, and checkPending reports that
	})

	return c, nil
}

// beat restarts the countdown within which the user must run keel confirm.
func (c *confirmation) beat(ctx context.Context) error { return c.watchdog.Heartbeat(ctx, nil) }

func (c *confirmation) checkPending() error {
	if phase, err := c.watchdog.Phase(); err != nil || phase != watchdog.Pending {
		return errors.Join(err, errors.New("the watchdog is reverting the changes, because the command stalled or was undone"))
	}

	return nil
}

// start begins the countdown within which the user must run keel confirm. Call it when the command
// has made all its changes.
func (c *confirmation) start(ctx context.Context) error {
	c.stopHeartbeat()

	now, err := session.Now(ctx, c.env.Run)
	if err != nil {
		return err
	}

	if err := errors.Join(c.beat(ctx), c.checkPending()); err != nil {
		return err
	}

	return c.watchdog.Save(ctx, finishedFile, finishedRecord{At: now})
}

// cancel removes the watchdog without a confirmation. It is for a command that has left no change in effect.
func (c *confirmation) cancel(ctx context.Context) error {
	c.stopHeartbeat()
	return disarm(ctx, c.watchdog)
}

// Confirm keeps the changes of the last command, if the caller's login proves that the host can still be reached. It
// reports whether there was something to confirm. The caller must hold the host lock.
func Confirm(ctx context.Context, env plugin.Env, tree *host.Tree) (confirmed bool, err error) {
	w := watchdog.Open(tree, env, watchdog.Confirm)
	if err := w.CheckFormat(); err != nil {
		return false, err
	}

	switch phase, err := w.Check(ctx); {
	case err != nil, phase == watchdog.Idle:
		return false, err
	case phase == watchdog.Aborted:
		return false, errTooLate
	case phase == watchdog.Reverted:
		return false, errors.Join(fmt.Errorf("the confirmation came too late: %s", w.Result()), disarm(ctx, w))
	case phase == watchdog.Pending:
		if err := commit(tree, w); err != nil {
			return false, err
		}
	}

	return true, disarm(ctx, w)
}

func commit(tree *host.Tree, w *watchdog.Watchdog) error {
	var finished finishedRecord
	if err := w.Load(finishedFile, &finished); err != nil {
		return err
	}

	if finished.At == 0 {
		return errors.New("the last command was interrupted, or is still running: run keel undo, and apply again")
	}

	login, err := session.Of(tree, os.Getpid())
	if err != nil {
		return err
	}

	if err := login.CheckProvesAccess(finished.At); err != nil {
		return fmt.Errorf("%w: confirm on the console, or with ssh -o ControlPath=none HOST sudo keel confirm", err)
	}

	err = w.Commit()
	if host.IsMissing(err) {
		return errTooLate
	}

	return err
}

// Abort immediately rolls back a command's change that still awaits its health checks or a confirmation. The caller
// must not hold the host lock.
func Abort(ctx context.Context, env plugin.Env, tree *host.Tree, cause string) (result watchdog.Result, err error) {
	result.Cause = cause

	for _, name := range []string{watchdog.Apply, watchdog.Confirm} {
		w := watchdog.Open(tree, env, name)
		if checkDecided(w) == nil {
			continue
		}

		if err := w.CheckFormat(); err != nil {
			return result, err
		}

		one, err := abort(ctx, w, cause)
		if err != nil {
			return result, err
		}

		result.Cause = one.Cause
		result.Problems = append(result.Problems, one.Problems...)
	}

	return result, nil
}

// abort aborts the watchdog's update and rolls it back. This process and the watchdog's process both attempt the
// rollback, and whichever gets the host lock first performs it.
func abort(ctx context.Context, w *watchdog.Watchdog, cause string) (watchdog.Result, error) {
	ctx = context.WithoutCancel(ctx)

	if err := w.Abort(ctx, cause); err != nil {
		return watchdog.Result{}, err
	}

	return w.RevertAndClose(ctx)
}
