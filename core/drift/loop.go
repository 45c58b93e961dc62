package drift

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/tlspu/keel/core/wait"
)

// A Loop runs the targets of its Schedule when they are due, on one goroutine. It calls
// Ensure for Planners and Check for other Targets.
//
// A pass runs each target that is due when the pass begins once, ordered by rank and
// ID. Deferred steps follow after all of them, in the same order.
type Loop struct {
	// Schedule may be changed only on the loop's goroutine, as by Refresh and Exclusive.
	Schedule Schedule
	// Refresh, if set, updates the Schedule from the source of the targets. The loop
	// calls it before each pass, and after Wake and every Poll, also between two runs
	// of a pass. It must not block. If it fails, the loop reports a Result without
	// Target and does not begin the pass.
	Refresh func(ctx context.Context) error
	// Exclusive, if set, is called before each pass, even if nothing is due. No run is in
	// progress then. It may block, and may change the Schedule.
	Exclusive func(ctx context.Context)
	// Begin, if set, is called before the first run of a pass with the number of due
	// targets.
	Begin func(ctx context.Context, due int)
	// End, if set, is called after the last run of a pass.
	End  func(ctx context.Context)
	Poll time.Duration // interval of Refresh; 0: only for Wake and due targets
	// Wakeups, if set, works like Wake without names, once for each element.
	Wakeups <-chan struct{}
	// Deadline limits one run without its deferred steps, and then the deferred steps; 0: none.
	Deadline time.Duration
	Options  Options // of each run
	// Final, if set, reports errors that a retry cannot fix. The target then runs again
	// after its interval instead of a backoff.
	Final func(error) bool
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

// pause is the minimum time between two passes. It keeps a Wait until now from spinning
// the loop.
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

// Run makes passes until ctx is done and returns ctx.Err(). A panic becomes the error of
// its target. Run may be called once.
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

// gap returns the rest of the pause after the last pass.
func (l *Loop) gap() time.Duration {
	sincePass := l.Now().Sub(l.passed)
	return min(max(pause-sincePass, 0), pause)
}

// Pass makes one pass over the due targets, without a loop. Do not use it together with
// Run.
func (l *Loop) Pass(ctx context.Context) {
	l.init()
	l.pass(ctx)
}

// stale reports whether the schedule may be out of date.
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
	named := slices.Collect(maps.Keys(l.named)) // a later one may be newer than what Refresh reads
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
			if r.started != nil && r.started.HasDeferred() {
				deferred = append(deferred, r)
			} else {
				l.end(ctx, r)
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

// A run is one run of a target that was taken from the schedule.
type run struct {
	entry   *entry
	trigger Trigger
	started *PassRun // nil: only checked, or no target
	res     Result
	took    time.Duration
}

// timed calls f with the deadline of a run and adds the time it took.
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

// begin runs one target without its deferred steps.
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

// end runs the deferred steps and reports the Result.
func (l *Loop) end(ctx context.Context, r *run) {
	if r.started != nil {
		l.timed(ctx, r, func(ctx context.Context) { r.res = r.started.Finish(ctx) })
	}

	r.res.Trigger = r.trigger
	r.res.Took = r.took
	r.res.Err = l.Schedule.complete(r.entry, r.res.Err, l.Final, l.Now())
	l.Done(r.res)
}
