package converge

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/tlspu/keel/backends/appliance/observe"
	"github.com/tlspu/keel/backends/appliance/session"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/rollback"
	"github.com/tlspu/keel/core/wait"
)

const (
	// finishedFile holds a finishedRecord in the directory of the transaction.
	finishedFile = "finished"
	// longestApply is how long the watchdog lets an apply run before the time to confirm begins.
	longestApply = time.Hour
)

// A finishedRecord tells when an apply that awaits its confirmation made its last change.
type finishedRecord struct {
	At session.Moment `json:"at"` // 0 while the apply runs, or if it was killed
}

// A Journal records the changes of one apply, so that they can be undone. It replaces the record
// of the previous apply only when the first change is made.
type Journal struct {
	Env plugin.Env
	// ConfirmWithin starts the watchdog with the first change, unless it is 0.
	ConfirmWithin time.Duration

	once          sync.Once
	err           error
	stopHeartbeat func() // nil unless the watchdog runs
}

// withTransaction calls f with the transaction of keel spec apply.
func withTransaction(env plugin.Env, f func(*host.Tree, *rollback.Transaction) error) error {
	return withTree(env.Root, func(tree *host.Tree) error {
		tx, err := rollback.OpenSpec(tree, env.Run)
		if err != nil {
			return err
		}

		return f(tree, tx)
	})
}

// CheckIdle returns an error while the last apply awaits its confirmation, or is being reverted.
func CheckIdle(env plugin.Env) error {
	return withTransaction(env, func(_ *host.Tree, tx *rollback.Transaction) error {
		phase, err := tx.Phase()
		switch {
		case err != nil:
			return err
		case phase == rollback.Pending:
			return errors.New("the last apply is not confirmed yet: run keel spec confirm or keel spec undo first")
		case phase == rollback.Aborted:
			return errors.New("the last apply is being reverted: wait for that, or run keel spec undo")
		}

		return nil
	})
}

// begin prepares for the first change. The caller holds the host lock.
func (j *Journal) begin(ctx context.Context) error {
	j.once.Do(func() {
		j.err = CheckIdle(j.Env)
		if j.err == nil {
			j.err = withTransaction(j.Env, func(_ *host.Tree, tx *rollback.Transaction) error {
				return j.open(ctx, tx)
			})
		}
	})

	return j.err
}

func (j *Journal) open(ctx context.Context, tx *rollback.Transaction) error {
	if phase, _ := tx.Phase(); phase != rollback.Idle { // CheckIdle has read it
		if err := tx.Close(ctx); err != nil {
			return err
		}
	}

	if j.ConfirmWithin == 0 {
		return tx.Log().Clear()
	}

	if err := tx.Save(ctx, finishedFile, finishedRecord{}); err != nil {
		return err
	}

	update := rollback.Update{UnhealthyTimeout: j.ConfirmWithin, Deadline: j.ConfirmWithin + longestApply}
	if err := tx.Begin(ctx, update); err != nil {
		return errors.Join(fmt.Errorf("start the watchdog: %w", err), tx.Close(ctx))
	}

	beating, cancel := context.WithCancel(context.WithoutCancel(ctx))

	var heartbeat sync.WaitGroup
	heartbeat.Go(func() {
		for beating.Err() == nil {
			_ = j.beat(beating) // without heartbeats the watchdog reverts, which Finish reports
			_ = wait.Sleep(beating, min(j.ConfirmWithin/4, time.Second))
		}
	})

	j.stopHeartbeat = func() {
		cancel()
		heartbeat.Wait()
	}

	return nil
}

// beat starts the time to confirm again, and tells the watchdog what it means if that runs out.
func (j *Journal) beat(ctx context.Context) error {
	return withTransaction(j.Env, func(_ *host.Tree, tx *rollback.Transaction) error {
		if err := tx.Heartbeat(ctx, nil); err != nil {
			return err
		}

		return tx.Heartbeat(ctx, errors.New("keel spec confirm did not run in time"))
	})
}

// Finish starts the time to confirm, and reports whether there is something to confirm. The caller
// still holds the host lock.
func (j *Journal) Finish(ctx context.Context, h observe.Host) (pending bool, err error) {
	if j.stopHeartbeat == nil {
		return false, nil
	}

	j.stopHeartbeat()

	now, err := session.Now(ctx, h)
	if err != nil {
		return true, err
	}

	if err := j.beat(ctx); err != nil {
		return true, err
	}

	return true, withTransaction(j.Env, func(_ *host.Tree, tx *rollback.Transaction) error {
		if phase, err := tx.Phase(); err != nil || phase != rollback.Pending {
			return errors.Join(err, errors.New("the watchdog is reverting the changes, because the apply stalled"))
		}

		return tx.Save(ctx, finishedFile, finishedRecord{At: now})
	})
}

// record calls change with the undo log, and then seals the files that it has recorded. shared
// files belong to other programs too.
func (j *Journal) record(ctx context.Context, shared bool, change func(*host.Tree, *host.UndoLog) error) error {
	if err := j.begin(ctx); err != nil {
		return err
	}

	return withTransaction(j.Env, func(tree *host.Tree, tx *rollback.Transaction) error {
		log := tx.Log()
		changeErr := change(tree, log)

		return errors.Join(changeErr, log.Seal(ctx, shared))
	})
}

// add appends a record that is not about a file.
func (j *Journal) add(ctx context.Context, record host.UndoRecord) error {
	return j.record(ctx, false, func(_ *host.Tree, log *host.UndoLog) error { return log.Add(ctx, &record) })
}
