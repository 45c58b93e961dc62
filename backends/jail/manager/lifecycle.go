package manager

import (
	"context"
	"fmt"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/core/drift"
)

// Stop stops a jail gracefully and keeps it stopped, even across reboots. Like Start and
// Restart, it returns what Apply does, or ErrNotFound.
func (m *Manager) Stop(ctx context.Context, name string) (drift.Result, error) {
	return m.control(ctx, name, Record.stopped)
}

// Start starts a jail that was stopped, has failed or has finished.
func (m *Manager) Start(ctx context.Context, name string) (drift.Result, error) {
	return m.control(ctx, name, func(r Record) Record {
		if r.Phase.keepsStopped() || r.Phase == Finished {
			return r.in(Restarting)
		}

		return r
	})
}

// Restart stops a jail gracefully, if it is running, and starts it.
func (m *Manager) Restart(ctx context.Context, name string) (drift.Result, error) {
	return m.control(ctx, name, func(r Record) Record { return r.in(Restarting) })
}

// SetGrace replaces the grace period of a jail until its next start. It is not stored. Empty restores the spec's.
func (m *Manager) SetGrace(ctx context.Context, name string, grace apijail.Period) error {
	if _, err := grace.Duration(); err != nil {
		return jailapi.Invalid.Errorf("the time to stop %v", err)
	}

	w, err := m.workers.acquire(ctx, name)
	if err != nil {
		return err
	}
	defer m.workers.release(w)

	if w.target != nil {
		w.target.stopping.grace = grace
	}

	return nil
}

// control changes the record of a jail on an operator's request, and runs the jail.
func (m *Manager) control(ctx context.Context, name string, next func(Record) Record) (drift.Result, error) {
	changed := false
	result, err := m.workers.do(ctx, name, func(ctx context.Context, w *worker) error {
		w.noticeExit(ctx)

		record, err := w.record()
		if err != nil {
			return err
		}

		if record.Phase.tearsDown() {
			return driver.ErrBusy.Withf("jail %s is being deleted or recreated: try again afterwards", name)
		}

		wanted := next(record)

		// A jail that could not start again keeps running.
		isRestart := wanted.Phase == Restarting && w.target.history.Alive
		if isRestart && m.options.Driver.CheckSandbox != nil {
			if err := m.options.Driver.CheckSandbox(ctx, m.options.sandboxOf(wanted)); err != nil {
				return jailapi.Invalid.Errorf("jail %s would not start again: %v", name, err)
			}
		}

		changed, err = w.update(ctx, wanted)

		return err
	})

	result.Changed = result.Changed || changed

	return result, err
}

// Delete records that a jail must be deleted and deletes it at once, without its
// volumes. An update on trial is rolled back first. The error of the Result is a drift.Wait meanwhile.
// After that, a failure or an interruption the Manager continues by itself. ErrNotFound:
// there is no record with that name. It treats the end of ctx like Apply.
func (m *Manager) Delete(ctx context.Context, name string) (drift.Result, error) {
	return m.workers.do(ctx, name, m.recordDeletion)
}

// SubmitDelete is to Delete what Submit is to Apply.
func (m *Manager) SubmitDelete(ctx context.Context, name string) error {
	run, err := m.workers.submit(ctx, name, m.recordDeletion)
	if err == nil {
		run.waitBriefly(ctx)
	}

	return err
}

// Continue continues a deletion at once. ErrNotFound: that jail is gone. Another one with its
// name stays.
func (m *Manager) Continue(ctx context.Context, name string) (drift.Result, error) {
	return m.workers.do(ctx, name, func(ctx context.Context, w *worker) error {
		record, err := w.record()
		if err != nil || record.Phase != Deleting {
			return fmt.Errorf("delete jail %s: %w", name, driver.ErrNotFound)
		}

		return m.recordDeletion(ctx, w)
	})
}

func (m *Manager) recordDeletion(ctx context.Context, w *worker) error {
	record, err := w.record()
	if err == nil && !record.Phase.tearsDown() {
		err = m.admission.checkDestroy(ctx, record)
	}

	if err != nil {
		return fmt.Errorf("delete jail %s: %w", w.name, err)
	}

	// Asking again also skips the backoff, although the record stays the same.
	w.target.skipBackoff()

	if proven := lastProven(record); proven != nil && record.Phase != Deleting {
		if err := m.Volumes.Trials.Remember(ctx, record.UsedVolumes, proven.workload().Version()); err != nil {
			return fmt.Errorf("delete jail %s: %w", w.name, err)
		}
	}

	_, err = w.update(ctx, deleting(record))

	return err
}

// Shutdown begins to stop all jails gracefully, dependants first, for a host that is shutting down. It is not
// recorded, so the next Manager starts them again.
func (m *Manager) Shutdown(ctx context.Context) error {
	return m.tasks.Call(ctx, func(context.Context) error {
		m.workers.shutDown()
		return nil
	})
}
