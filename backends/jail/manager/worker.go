package manager

import (
	"context"
	"errors"
	"io/fs"
	"sync/atomic"
	"time"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/internal/task"
	"github.com/tlspu/keel/core/drift"
)

// runTimeout is the maximum time of one run.
const runTimeout = 5 * time.Minute

// A worker does everything that concerns one jail, one thing at a time: requests and runs hold
// its lock. It has a goroutine only while it is locked, so an idle jail costs no stack.
type worker struct {
	name string
	pool *workerPool
	lock task.Lock

	// These belong to the holder of the lock. Without target and readErr, the jail has no record.
	target  *target
	readErr error  // why the record cannot be read
	watch   *watch // of the running command, or nil
	regular bool   // the next run is part of a regular pass

	schedule  schedule                  // guarded by pool.mu
	announced atomic.Pointer[time.Time] // see workerPool.expectDocument
}

// exists reports whether the jail has a record, readable or not.
func (w *worker) exists() bool { return w.target != nil || w.readErr != nil }

// record returns the jail's record, or why it is unreadable, or ErrNotFound.
func (w *worker) record() (Record, error) {
	switch {
	case w.readErr != nil:
		return Record{}, w.readErr
	case w.target == nil:
		return Record{}, driver.ErrNotFound
	}

	return w.target.rec, nil
}

// manage begins to manage a jail whose record is stored.
func (w *worker) manage(record Record) {
	w.target = &target{
		Options:    w.pool.options,
		host:       w.pool.host,
		registry:   w.pool.registry,
		hostsFiles: w.pool.hostsFiles,
		workers:    w.pool,
		rec:        record,

		managedSince: w.pool.options.Now(),
	}

	w.readErr = nil
	w.publish()
}

func (w *worker) setUnreadable(err error) {
	w.readErr = err
	w.publish()
}

// drop forgets a jail whose record is gone.
func (w *worker) drop() {
	w.target = nil
	w.readErr = nil
	w.pool.registry.remove(w.name)
	w.pool.releases.wake.Notify() // the application may be gone
}

// admit stores the record that a request leads to. It reports whether the record changed.
func (w *worker) admit(ctx context.Context, req request) (changed bool, err error) {
	if req.start {
		w.noticeExit(ctx)
	}

	err = w.pool.admission.admit(ctx, w.pool.host, req, func(record Record) (err error) {
		if err := w.pool.volumes.Guard.CheckUnfenced(req.volumes()); err != nil {
			return err
		}

		if req.rollback != nil {
			record = record.withLatest(req.rollback)
		}

		changed, err = w.update(ctx, record)
		if err == nil {
			w.target.successorErr = nil
			w.announced.Store(nil)
		}

		return err
	})

	if err == nil && req.start {
		w.target.skipBackoff()
	}

	if err == nil && req.image != nil {
		w.pool.options.Images.Retry(req.image) // the login may be new
	}

	return changed, err
}

// update stores a record on an operator's request, and reports whether it differs from the current
// one. A real change skips the current backoff.
func (w *worker) update(ctx context.Context, record Record) (changed bool, err error) {
	if w.target == nil {
		if err := w.pool.options.Store.Save(ctx, &record); err != nil {
			return false, err
		}

		w.manage(record)

		return true, nil
	}

	if sameJSON(w.target.rec, record) {
		return false, nil
	}

	if err := w.target.save(ctx, record); err != nil {
		return false, err
	}

	w.target.skipBackoff()
	w.publish()

	return true, nil
}

// publish makes the jail's record and status visible to others.
func (w *worker) publish() {
	if w.readErr != nil {
		w.pool.registry.put(w.name, unreadable(w.readErr))
		return
	}

	current := w.target.entry()

	// A changed probe gets its own watch at the end of the run, and has no result until then.
	if w.watch != nil && w.watch.hasReadinessProbeOf(w.target.rec) {
		current.watch = w.watch
	}

	w.pool.registry.put(w.name, current)

	if current.awaitsSurge || current.record.isSurge() {
		w.pool.surgesChanged.Notify()
	}
}

// run makes the host match the record, and publishes and reports the result.
func (w *worker) run(ctx context.Context) drift.Result {
	if w.readErr != nil {
		w.reload()
	}

	result := drift.Result{Target: targetID(w.name), Err: w.readErr}
	if !w.exists() {
		return result
	}

	if w.target != nil {
		refreshErr := w.refreshSecrets(ctx, false)

		result = w.ensure(ctx)
		if result.Err == nil {
			result.Err = refreshErr
		}

		w.watch = w.pool.prober.update(ctx, w.watch, w.target)

		if w.target.rec.Phase == deleted {
			w.drop()
		} else {
			w.publish()
		}
	}

	w.pool.hostsFiles.refresh()
	w.pool.options.Done(result)

	return result
}

// runsAJob reports whether the command of an application's jail was running, and may exit for good.
func (w *worker) runsAJob() bool {
	record, err := w.record()
	if err != nil || record.Spec.Metadata.Application() == "" {
		return false
	}

	return record.Phase == Started && record.Spec.Spec.Restart() != apijail.Always
}

// noticeExit precedes a request to start, which would do nothing for a job that has exited since the last run.
func (w *worker) noticeExit(ctx context.Context) {
	if w.runsAJob() {
		w.run(ctx)
	}
}

// reload reads an unreadable record again. A jail whose record was removed is no longer managed.
func (w *worker) reload() {
	record, err := w.pool.options.Store.read(w.name)

	switch {
	case errors.Is(err, fs.ErrNotExist):
		w.drop()
	case err != nil:
		w.setUnreadable(err)
	default:
		w.manage(record)
	}
}

// ensure observes the jail, and performs the steps that its phase needs.
func (w *worker) ensure(ctx context.Context) drift.Result {
	ctx, cancel := context.WithTimeout(ctx, runTimeout)
	defer cancel()

	var release func()
	beforeStep := func(ctx context.Context) {
		w.target.run.regular = false

		if release == nil {
			w.publish() // the steps may take long, and a command that has exited is not ready meanwhile
			release = w.pool.throttle.enter(ctx)
		}

		// A successor has taken over in this run. Its /etc/hosts is made from the registry.
		if published, _ := w.pool.registry.get(w.name); published.record.Spec != w.target.rec.Spec {
			w.publish()
		}
	}

	w.target.run = runState{
		regular:    w.regular,
		shutdown:   w.pool.isShuttingDown(),
		evicted:    w.pool.volumes.Guard.Evicts(volumesOf(w.target.rec.withNext())),
		watch:      w.watch,
		beforeStep: beforeStep,
	}

	w.regular = false

	result := drift.Ensure(ctx, w.target, w.pool.options.Options)
	result.Err = w.target.ran(result)

	if release != nil {
		release()
	}

	if !w.target.needsCopy() {
		w.target.cancelCopy()
	}

	return result
}
