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
	// finishedFile holds a finishedRecord in the directory of the watchdog.
	finishedFile = "finished"
	// longestChange is how long the watchdog lets a command run before the time to confirm begins.
	longestChange = time.Hour
)

var errTooLate = errors.New("too late: the last change is being reverted")

// A finishedRecord tells when a command that awaits its confirmation made its last change.
type finishedRecord struct {
	At session.Moment `json:"at"` // 0 while it runs, or if it was killed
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
		return errors.New("the last change is being reverted: wait for that, or run keel undo")
	default:
		return nil
	}
}

// arm starts a watchdog whose last update is decided. The caller holds the host lock.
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

// disarm removes a watchdog with its copies of files.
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

// A confirmation has the changes of a command reverted unless someone runs keel confirm.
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
		_ = c.beat(ctx) // without heartbeats the watchdog reverts, which checkPending reports
	})

	return c, nil
}

// beat starts the time to confirm again, and tells the watchdog what it means if that runs out.
func (c *confirmation) beat(ctx context.Context) error {
	if err := c.watchdog.Heartbeat(ctx, nil); err != nil {
		return err
	}

	return c.watchdog.Heartbeat(ctx, errors.New("keel confirm did not run in time"))
}

func (c *confirmation) checkPending() error {
	if phase, err := c.watchdog.Phase(); err != nil || phase != watchdog.Pending {
		return errors.Join(err, errors.New("the watchdog is reverting the changes, because the command stalled or was undone"))
	}

	return nil
}

// start begins the time to confirm.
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

// cancel is for a command that has changed nothing after all.
func (c *confirmation) cancel(ctx context.Context) error {
	c.stopHeartbeat()
	return disarm(ctx, c.watchdog)
}

// Confirm keeps the changes of the last command, if the caller's login proves that the host can still be
// reached. It reports whether there was something to confirm. The caller holds the host lock.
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
		return false, errors.Join(fmt.Errorf("too late: %s", w.Result()), disarm(ctx, w))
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

// Abort reverts the undecided change of a command at once. The caller must not hold the host lock.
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

// abort rolls an update back. This process and the watchdog both try; the one that gets the lock does it.
func abort(ctx context.Context, w *watchdog.Watchdog, cause string) (watchdog.Result, error) {
	ctx = context.WithoutCancel(ctx)

	if err := w.Abort(ctx, cause); err != nil {
		return watchdog.Result{}, err
	}

	return w.RevertAndClose(ctx)
}
