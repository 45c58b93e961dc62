package drift

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/tlspu/keel/core/wait"
)

// A Loop runs the targets of its Schedule when they are due, on one goroutine. It calls Ensure for Planners and Check
// for other Targets.
//
// The loop works in passes. A pass takes the targets that are due when it begins, and runs each of them once, ordered
// by rank and ID. The deferred steps of these targets run at the end of the pass, in the same order.
type Loop struct {
	// Schedule may be changed only on the loop's goroutine, for example in Refresh or Exclusive.
	Schedule Schedule
	// Refresh, if set, updates the Schedule from the source of the targets. The loop calls it before each pass. It also
	// calls it between two runs of a pass, if Wake was called or Poll has elapsed. Refresh must not block. If it fails,
	// the loop passes a Result without a Target to Done, and does not begin the pass.
	Refresh func(ctx context.Context) error
	// Exclusive, if set, is called before each pass, even if nothing is due. No run is in
	// progress then. It may block, and may change the Schedule.
	Exclusive func(ctx context.Context)
	// Begin, if set, is called before the first run of a pass with the number of due
	// targets.
	Begin func(ctx context.Context, due int)
	// End, if set, is called after the last run of a pass.
	End  func(ctx context.Context)
	Poll time.Duration // interval of Refresh; if 0, Refresh runs only after Wake and when a target is due
	// Wakeups, if set, wakes the loop for each value received, like a call of Wake without names.
	Wakeups <-chan struct{}
	// Deadline limits the duration of one run. The deferred steps of the run get the same time again. 0 means no limit.
	Deadline time.Duration
	Options  Options // passed to each run
	// Final, if set, reports whether an error is one that a retry cannot fix. The target then runs again after its
	// interval instead of a backoff.
	Final func(error) bool
	// Paused, if set, receives the PassRun.Interim of a run that waits for the end of the pass, before the next begins.
	Paused func(Result)
	// Done receives every Result.
	Done func(Result)
	Now  func() time.Time

	once      sync.Once
	woken     wait.Signal
	passed    time.Time // end of the last pass of Run
	refreshed time.Time

	mu    sync.Mutex
	named map[string]bool // targets named by Wake
}

// pause is the minimum time between two passes. Without it, a target that returns a Wait whose time has already come
// would make the loop spin.
const pause = 100 * time.Millisecond

func (l *Loop) init() {
	l.once.Do(func() {
		l.woken = wait.NewSignal()
		l.named = map[string]bool{}
	})
}

// Wake makes the loop call Refresh soon and makes the named targets due at once. It
// ignores names that are not in the Schedule after Refresh. It never blocks and is safe
// for concurrent use.
func (l *Loop) Wake(ids ...string) {
	l.init()

	l.mu.Lock()
	for _, id := range ids {
		l.named[id] = true
	}
	l.mu.Unlock()

	l.woken.Notify()
}

// Run makes passes until ctx is done, and returns ctx.Err(). A panic in a target becomes the error of that target. Run
// may be called only once.
func (l *Loop) Run(ctx context.Context) error {
	l.init()

	for {
		l.pass(ctx)
		l.passed = l.Now()

		if err := l.awaitNextPass(ctx); err != nil {
			return err
		}
	}
}

// awaitNextPass waits until it is time for a pass, or until ctx is done.
func (l *Loop) awaitNextPass(ctx context.Context) error {
	timer := time.NewTimer(l.untilNextPass())
	defer timer.Stop()

	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-l.woken:
			timer.Reset(l.gap())
		case <-l.Wakeups:
			timer.Reset(l.gap())
		case <-timer.C:
			return nil
		}
	}
}

// untilNextPass returns the time until the loop has something to do.
func (l *Loop) untilNextPass() time.Duration {
	const never = time.Hour // the clock may jump ahead in the meantime
	rest := never
	if l.Poll > 0 {
		rest = min(rest, l.Poll, l.Poll-l.Now().Sub(l.passed))
	}

	if next, ok := l.Schedule.Next(); ok {
		rest = min(rest, next.Sub(l.Now()))
	}

	return max(rest, l.gap())
}

// gap returns how much of the minimum pause after the last pass is left.
func (l *Loop) gap() time.Duration {
	sincePass := l.Now().Sub(l.passed)
	return min(max(pause-sincePass, 0), pause)
}

// Pass runs the targets that are due once, and returns. Do not use it together with Run.
func (l *Loop) Pass(ctx context.Context) {
	l.init()
	l.pass(ctx)
}

// stale reports whether the loop should reload its list of targets, because a wakeup has arrived or
// the Poll interval has elapsed. It consumes the wakeup.
func (l *Loop) stale() bool {
	select {
	case <-l.woken:
		return true
	case <-l.Wakeups:
		return true
	default:
	}

	since := l.Now().Sub(l.refreshed)
	return l.Poll > 0 && (since >= l.Poll || since < 0)
}

// refresh updates the schedule and reports whether that succeeded.
func (l *Loop) refresh(ctx context.Context) bool {
	l.refreshed = l.Now()

	l.mu.Lock()
	// The names are copied before Refresh, because a later Wake may be about a change that Refresh has not seen.
	named := slices.Collect(maps.Keys(l.named))
	l.mu.Unlock()

	if l.Refresh != nil {
		if err := recoverPanic(func() error { return l.Refresh(ctx) }); err != nil {
			l.Done(Result{Err: err})
			return false
		}
	}

	l.mu.Lock()
	defer l.mu.Unlock()

	for _, id := range named {
		l.Schedule.Request(id, l.Now())
		delete(l.named, id)
	}

	return true
}

func (l *Loop) pass(ctx context.Context) {
	if !l.refresh(ctx) {
		return
	}
	if l.Exclusive != nil {
		l.Exclusive(ctx)
	}

	due := l.Schedule.take(l.Now())
	if len(due) > 0 && l.Begin != nil {
		l.Begin(ctx, len(due))
	}

	var deferred []*run
	for i, e := range due {
		if i > 0 && l.stale() {
			l.refresh(ctx)
		}

		switch {
		case ctx.Err() != nil:
			l.Schedule.requeue(e)
		case l.Schedule.holds(e):
			r := l.begin(ctx, e)
			if r.started == nil || !r.started.HasDeferred() {
				l.end(ctx, r)
				continue
			}

			deferred = append(deferred, r)

			if l.Paused != nil {
				l.Paused(r.started.Interim())
			}
		}
	}

	for _, r := range deferred {
		l.timed(ctx, r, r.started.RunDeferred)
	}

	for _, r := range deferred {
		l.end(ctx, r)
	}

	l.Schedule.align(due)

	if len(due) > 0 && l.End != nil {
		l.End(ctx)
	}
}

// A run holds the state of one target's execution, from when the loop takes it from the schedule until it ends.
type run struct {
	entry   *entry
	trigger Trigger
	started *PassRun // nil if the target was only checked, or could not be created
	res     Result
	took    time.Duration
}

// timed calls f with a context that is limited by Loop.Deadline, and adds the duration of the call to r.took.
func (l *Loop) timed(ctx context.Context, r *run, f func(context.Context)) {
	if l.Deadline > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, l.Deadline)
		defer cancel()
	}

	began := l.Now()
	f(ctx)
	r.took += l.Now().Sub(began)
}

// begin runs one target, except for the steps that are deferred until all due targets have made their other changes,
// such as restarts.
func (l *Loop) begin(ctx context.Context, e *entry) *run {
	r := &run{entry: e, trigger: e.trigger, res: Result{Target: e.item.ID}}
	l.timed(ctx, r, func(ctx context.Context) {
		var t Target
		r.res.Err = recoverPanic(func() error {
			t = e.item.Target()
			return nil
		})

		if planner, ok := t.(Planner); ok {
			r.started = Begin(ctx, planner, l.Options)
		} else if t != nil {
			r.res = Check(ctx, t)
		}
	})

	return r
}

// end finishes a run, schedules the target's next run, and passes the Result to Done.
func (l *Loop) end(ctx context.Context, r *run) {
	if r.started != nil {
		l.timed(ctx, r, func(ctx context.Context) { r.res = r.started.Finish(ctx) })
	}

	r.res.Trigger = r.trigger
	r.res.Took = r.took
	r.res.Err = l.Schedule.complete(r.entry, r.res.Err, l.Final, l.Now())
	l.Done(r.res)
}
