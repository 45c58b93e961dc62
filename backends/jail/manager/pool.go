package manager

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/internal/secret"
	"github.com/tlspu/keel/backends/jail/internal/task"
	"github.com/tlspu/keel/backends/jail/volume"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/wait"
)

const (
	// interval is the time between two regular passes over all jails.
	interval = 5 * time.Second

	// maxPause is the longest pause between two passes. Jails that become due during the pause share one pass.
	maxPause = 100 * time.Millisecond

	// pausePerJail is the pause after a pass that had nothing to do, and the additional pause for each jail that was due.
	pausePerJail = 2 * time.Millisecond
)

// A workerPool holds one worker for each jail, and decides when each worker runs. A slow worker never delays the worker
// of another jail.
type workerPool struct {
	options    *Options
	tasks      *task.Group
	host       *hostCache
	registry   *registry
	admission  *admitter
	secrets    *secret.Store
	hostsFiles *hostsFiles
	prober     *prober
	volumes    *volume.Manager
	releases   Releases
	throttle   throttle

	rescheduled   wait.Signal               // signals that a worker is due before the next regular pass
	surgesChanged wait.Signal               // wakes the surgeController
	changed       wait.Signal               // see Manager.Changed
	shutdownBegan atomic.Pointer[time.Time] // see Manager.Shutdown

	mu      sync.Mutex
	workers map[string]*worker // by name
}

func newWorkerPool(
	o *Options, tasks *task.Group, host *hostCache, registry *registry, admitter *admitter, secrets *secret.Store,
) *workerPool {
	p := &workerPool{
		options:     o,
		tasks:       tasks,
		host:        host,
		registry:    registry,
		admission:   admitter,
		secrets:     secrets,
		hostsFiles:  &hostsFiles{options: o, registry: registry},
		throttle:    newThrottle(),
		rescheduled: wait.NewSignal(),
		workers:     map[string]*worker{},

		releases:      noReleases{},
		surgesChanged: wait.NewSignal(),
		changed:       wait.NewSignal(),
	}

	p.prober = &prober{options: o, tasks: tasks, workers: p}

	return p
}

// A schedule determines when a worker runs next.
type schedule struct {
	requested bool      // run as soon as possible
	waitUntil time.Time // when the last run's wait ends; if zero, run in each regular pass
	began     time.Time // when the current or last run began
	running   bool
}

// due reports whether a jail should be reconciled now. That is the case if someone has requested
// it, or if the time that the jail was waiting for has come. A jail that waits for nothing is due
// only in the periodic check of all jails, for which regular is true.
func (s schedule) due(now time.Time, regular bool) bool {
	switch {
	case s.requested:
		return true
	case s.waitUntil.IsZero():
		return regular
	}

	clockWentBack := now.Before(s.began)

	return clockWentBack || !now.Before(s.waitUntil)
}

// add returns the worker of a jail, and creates it if there is none.
func (p *workerPool) add(name string) *worker {
	p.mu.Lock()
	defer p.mu.Unlock()

	w := p.workers[name]
	if w == nil {
		w = &worker{name: name, pool: p, lock: task.NewLock()}
		p.workers[name] = w
	}

	return w
}

// acquire locks a jail and returns its worker. The jail need not exist. The caller must call release.
func (p *workerPool) acquire(ctx context.Context, name string) (*worker, error) {
	for {
		w := p.add(name)
		if err := w.lock.Acquire(ctx); err != nil {
			return nil, err
		}

		p.mu.Lock()
		current := p.workers[name] == w
		p.mu.Unlock()

		if current {
			return w, nil
		}

		w.lock.Release() // the worker was removed while this call was waiting
	}
}

// release unlocks a jail. If the jail has no record, release also removes its worker.
func (p *workerPool) release(w *worker) {
	p.mu.Lock()
	defer p.mu.Unlock()

	if !w.exists() {
		delete(p.workers, w.name)
	}

	w.lock.Release()

	if w.schedule.requested || !w.schedule.waitUntil.IsZero() {
		p.rescheduled.Notify()
	}
}

// An edit changes a jail in response to a request. It is called with the jail's lock held.
type edit func(context.Context, *worker) error

// A pendingRun lets a caller wait for the result of a jail's reconciliation, which runs in the
// background.
type pendingRun struct {
	name   string
	result chan drift.Result
}

// wait returns the result of the jail's reconciliation. If ctx is done first, the reconciliation
// continues in the background, and the Result holds only the error of ctx.
func (r pendingRun) wait(ctx context.Context) drift.Result {
	select {
	case result := <-r.result:
		return result
	case <-ctx.Done():
		return drift.Result{Target: TargetID(r.name), Err: ctx.Err()}
	}
}

// waitBriefly waits up to a second for the jail's reconciliation to finish, and discards the
// result. That is usually long enough for the caller's next request to see the change.
func (r pendingRun) waitBriefly(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()

	r.wait(ctx)
}

// submit locks the named jail and calls change. If change succeeds, it reconciles the jail in the
// background, under the same lock. ctx limits only the wait for the lock.
func (p *workerPool) submit(ctx context.Context, name string, change edit) (pendingRun, error) {
	run := pendingRun{name: name, result: make(chan drift.Result, 1)}
	edited := make(chan error, 1)

	err := p.tasks.Start(ctx, func(running context.Context) {
		w, err := p.acquire(ctx, name)
		if err != nil {
			edited <- err
			return
		}
		defer p.release(w)

		if running.Err() != nil {
			edited <- task.ErrStopped
			return
		}

		p.host.forget()
		err = task.Recovered(func() error { return change(running, w) })
		edited <- err

		if err == nil {
			run.result <- p.run(running, w)
		}
	})
	if err != nil {
		return run, err
	}

	return run, <-edited
}

// do applies change to the named jail, reconciles the jail, and waits for the result.
func (p *workerPool) do(ctx context.Context, name string, change edit) (drift.Result, error) {
	run, err := p.submit(ctx, name, change)
	if err != nil {
		return drift.Result{}, err
	}

	return run.wait(ctx), nil
}

// run makes a worker reconcile its jail once, and schedules the next time. The caller must hold the worker's lock.
func (p *workerPool) run(ctx context.Context, w *worker) drift.Result {
	p.mu.Lock()
	w.schedule = schedule{began: p.options.Now(), running: true}
	p.mu.Unlock()

	result := w.run(ctx)
	p.wakeOnExit(w)

	p.mu.Lock()
	defer p.mu.Unlock()

	w.schedule.running = false

	// Check a job that has just started again soon, at doubling intervals. Most jobs are short, and a deployment waits
	// for them.
	if w.runsAJob() {
		now := p.options.Now()
		if age := now.Sub(w.target.history.Started).Abs(); age < interval {
			w.schedule.waitUntil = now.Add(age)
		}
	}

	if waiting, ok := errors.AsType[*drift.Wait](result.Err); ok {
		w.schedule.waitUntil = waiting.Until
	}

	return result
}

// wakeOnExit has a running jail reconciled as soon as its command exits. A restart still waits for its backoff. If the
// driver cannot watch the command, the next regular pass notices the exit. The caller must hold the worker's lock.
func (p *workerPool) wakeOnExit(w *worker) {
	awaitExit := p.options.Driver.AwaitExit
	if awaitExit == nil || w.target == nil || !w.target.seen.command.alive || w.awaitsExit.Swap(true) {
		return
	}

	p.tasks.TryStart(func(ctx context.Context) {
		hasExited := awaitExit(ctx, driver.JailName(w.name))
		w.awaitsExit.Store(false)

		if hasExited {
			p.wake(w.name)
		}
	})
}

// wake asks for the named jail to be reconciled as soon as possible.
func (p *workerPool) wake(name string) {
	p.mu.Lock()
	defer p.mu.Unlock()

	if w := p.workers[name]; w != nil {
		w.schedule.requested = true
		p.rescheduled.Notify()
	}
}

func (p *workerPool) isShuttingDown() bool { return p.shutdownBegan.Load() != nil }

// shutDown makes all jails stop, including those that are applied later.
func (p *workerPool) shutDown() {
	p.shutdownBegan.CompareAndSwap(nil, new(p.options.Now()))

	p.mu.Lock()
	defer p.mu.Unlock()

	for _, w := range p.workers {
		w.schedule.requested = true
	}

	p.rescheduled.Notify()
}

// dispatch is the pool's main loop. Until ctx is done, it starts a background reconciliation for
// each jail that is due.
func (p *workerPool) dispatch(ctx context.Context) {
	var lastRegular time.Time

	for ctx.Err() == nil {
		now := p.options.Now()

		regular := now.Sub(lastRegular).Abs() >= interval
		if regular {
			lastRegular = now
		}

		if regular && p.options.Begin != nil && !p.stuck(now) {
			p.options.Begin()
		}

		due := p.takeDue(now, regular)
		for _, w := range due {
			p.startRun(w)
		}

		if wait.Sleep(ctx, p.pauseAfter(len(due))) == nil {
			_ = p.rescheduled.Wait(ctx, p.untilDue(lastRegular.Add(interval))) // the loop checks ctx
		}
	}
}

// pauseAfter returns the pause after a pass over this many jails, which grows with the cost of the pass. A driver that
// has no narrow listings lists the whole host even for one jail.
func (p *workerPool) pauseAfter(jails int) time.Duration {
	if jails > 0 && p.options.Driver.Narrow == nil {
		return maxPause
	}

	return min(time.Duration(jails+1)*pausePerJail, maxPause)
}

// takeDue locks and returns the idle workers whose jails should be reconciled now. If there are
// any, it invalidates the cached state of the host, so that they see fresh data.
func (p *workerPool) takeDue(now time.Time, regular bool) []*worker {
	p.mu.Lock()
	defer p.mu.Unlock()

	var due []*worker
	for _, w := range p.workers {
		if w.schedule.due(now, regular) && w.lock.TryAcquire() {
			w.regular = regular
			due = append(due, w)
		}
	}

	if len(due) > 0 {
		p.host.forget()
	}

	return due
}

// startRun runs a worker in the background, and then releases its lock.
func (p *workerPool) startRun(w *worker) {
	started := p.tasks.TryStart(func(ctx context.Context) {
		defer p.release(w)

		p.run(ctx, w)
	})

	if !started {
		p.release(w)
	}
}

// untilDue returns how long the pool may sleep. The argument is the time of the next periodic pass. The sleep is
// shorter if a worker is due before then.
func (p *workerPool) untilDue(next time.Time) time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()

	for _, w := range p.workers {
		if until := w.schedule.waitUntil; !until.IsZero() && until.Before(next) {
			next = until
		}
	}

	return min(next.Sub(p.options.Now()), interval)
}

// stuck reports whether any worker is still reconciling its jail after its deadline.
func (p *workerPool) stuck(now time.Time) bool {
	p.mu.Lock()
	defer p.mu.Unlock()

	for _, w := range p.workers {
		if w.schedule.running && now.Sub(w.schedule.began) > runTimeout {
			return true
		}
	}

	return false
}
