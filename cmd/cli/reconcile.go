package cli

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	apidoc "github.com/tlspu/keel/api/document"
	"github.com/tlspu/keel/cmd/cli/internal/output"
	"github.com/tlspu/keel/core/change/transaction"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
)

// never is longer than any run of apply.
const never = 1000 * time.Hour

// A batchRun reconciles the targets of one kind of document.
type batchRun struct {
	*applyRun
	kind      plugin.Kind
	loop      drift.Loop
	ids       []string        // target IDs in input order
	pending   map[string]bool // targets without a result
	all       map[string]drift.Target
	waits     map[string]string // what each target waits for
	succeeded []drift.Target
	// postponed targets would lock the administrators out, unless a later one provides another.
	postponed []drift.Target
	isLastTry bool
	changed   bool
}

// targets reconciles targets in one pass. A target that returns drift.Wait is retried
// until its deadline; the lock is released between attempts.
func (run *applyRun) targets(ctx context.Context, targets []drift.Target, kind plugin.Kind) {
	if run.allInSync(ctx, targets) {
		return
	}

	run.transaction.Anticipate(ctx, targets...)

	b := &batchRun{
		applyRun: run,
		kind:     kind,
		pending:  map[string]bool{},
		all:      map[string]drift.Target{},
		waits:    map[string]string{},
	}

	b.loop.Now = run.now
	b.loop.Options = run.transaction.EngineOptions()
	b.loop.Done = func(r drift.Result) { b.done(ctx, r) }

	b.runAll(ctx, targets)

	b.isLastTry = true
	b.runAll(ctx, b.postponed)

	b.recheck(ctx)

	for _, id := range b.ids {
		if b.pending[id] {
			run.notStarted(id, b.waits[id])
		}
	}
}

// runAll runs targets in their order. One with health checks has the host to itself.
func (b *batchRun) runAll(ctx context.Context, targets []drift.Target) {
	for _, t := range targets {
		planner, isPlanner := t.(drift.Planner)
		if !isPlanner || !b.transaction.HasHealthChecks(t) {
			b.put(ctx, t)
			continue
		}

		b.runScheduled(ctx)
		b.put(ctx, t)

		if ctx.Err() == nil {
			b.currentTarget = t.ID()
			b.report(ctx, b.transaction.Ensure(ctx, planner))
		}
	}

	b.runScheduled(ctx)
}

// runScheduled makes passes until each scheduled target has a result.
func (b *batchRun) runScheduled(ctx context.Context) {
	for b.loop.Schedule.Len() > 0 && ctx.Err() == nil {
		b.loop.Pass(ctx)

		next, ok := b.loop.Schedule.Next()
		if !ok {
			break
		}

		select {
		case <-b.after(next.Sub(b.now())):
		case <-ctx.Done():
		}
	}
}

// allInSync is the fast path: it checks all targets concurrently and records the results
// if none drifted. Otherwise it drops cached observations, because correcting one target
// may affect the others.
func (run *applyRun) allInSync(ctx context.Context, targets []drift.Target) bool {
	onlyCompared := func(t drift.Target) bool {
		_, ok := t.(drift.Planner)
		return !ok
	}

	drifted := func(r drift.Result) bool { return r.Err != nil || !r.Before.InSync() }

	hasOutdatedRecords := func(t drift.Target) bool {
		reconciler, ok := t.(drift.Reconciler)
		return ok && reconciler.HasOutdatedRecords(ctx)
	}

	if slices.ContainsFunc(targets, onlyCompared) {
		return false
	}

	results := checkAll(ctx, targets)
	if slices.ContainsFunc(results, drifted) || slices.ContainsFunc(targets, hasOutdatedRecords) {
		for _, t := range targets {
			drift.Forget(t)
		}
		return false
	}

	for _, t := range targets {
		_ = run.transaction.Conclude(t, nil) // it returns that nil
	}

	run.results.Add(results...)
	return true
}

// put schedules a target. Two targets with the same ID come from invalid documents; the
// second is reported at once.
func (b *batchRun) put(ctx context.Context, t drift.Target) {
	id := t.ID()
	if b.pending[id] {
		b.results.Add(b.rejectReadOnly(drift.Check(ctx, t)))
		return
	}

	b.ids = append(b.ids, id)
	b.pending[id] = true
	b.all[id] = t

	b.loop.Schedule.Put(drift.Item{
		ID:       id,
		Rank:     len(b.ids),
		Interval: never,
		Target: func() drift.Target {
			b.currentTarget = id
			return t
		},
	}, b.now(), 0)
}

// done records the result of a run, unless the target runs again.
func (b *batchRun) done(ctx context.Context, r drift.Result) {
	if ctx.Err() != nil && untouched(r) {
		return // no result yet
	}

	blocked, isBlocked := errors.AsType[*drift.Wait](r.Err)
	mayRetry := !b.results.DryRun && ctx.Err() == nil

	if isBlocked && mayRetry && blocked.GiveUp > 0 {
		b.announceWait(r.Target, blocked)
		return
	}

	b.report(ctx, r)
}

// report records the result of a target, unless it gets another try after the others.
func (b *batchRun) report(ctx context.Context, r drift.Result) {
	t := b.all[r.Target]

	b.loop.Schedule.Remove(r.Target)
	delete(b.pending, r.Target)

	if transaction.IsLockout(r.Err) && len(r.Steps) == 0 && !b.isLastTry {
		b.postponed = append(b.postponed, t)
		return
	}

	if _, ok := t.(drift.Planner); !ok {
		r = b.rejectReadOnly(r)
	}

	var diffs output.Diffs
	if b.results.DryRun {
		diffs = b.Diffs(ctx, t, r)
	}

	if b.kind.Itemized {
		b.results.AddItems(r, diffs.Text(r), report.ItemsOf(r, b.results.DryRun, diffs))
	} else {
		b.results.AddText(r, diffs.Text(r))
	}

	b.changed = b.changed || r.Changed

	if r.Err == nil && r.Last().InSync() {
		b.succeeded = append(b.succeeded, t)
	}
}

// recheck withdraws the success of targets that another one has undone.
func (b *batchRun) recheck(ctx context.Context) {
	if !b.changed || len(b.ids) == 1 || ctx.Err() != nil {
		return
	}

	for _, r := range drift.Undone(ctx, b.succeeded) {
		b.results.Revoke(r.Target, r.Err)
	}
}

// announceWait prints what a target waits for, once for each reason.
func (b *batchRun) announceWait(id string, blocked *drift.Wait) {
	if b.waits[id] == blocked.Reason {
		return
	}

	b.waits[id] = blocked.Reason

	retryAfter := blocked.Until.Sub(b.now()).Round(time.Second)
	text := fmt.Sprintf("%s: %s; retry after %s, give up after %s", id, blocked.Reason, retryAfter, blocked.GiveUp)
	b.eprintf("Waiting: %s", apidoc.Printable(text))
}

// rejectReadOnly returns the result for a target that cannot be changed. Its own error, such as
// an invalid document, takes precedence.
func (b *batchRun) rejectReadOnly(r drift.Result) drift.Result {
	if r.Before != nil || r.Err == nil {
		r.Err = fmt.Errorf("kind %s does not support apply: use keel diff", b.kind.Name)
	}
	return r
}

// notStarted records a target that was skipped because of a shutdown signal.
func (run *applyRun) notStarted(id, reason string) {
	if reason != "" {
		run.results.Add(drift.Result{Target: id, Err: fmt.Errorf("interrupted while waiting: %s", reason)})
		return
	}

	run.results.NotStarted(id)
}

// untouched reports whether a run was cancelled before any step.
func untouched(r drift.Result) bool {
	begun := func(o drift.Outcome) bool { return !o.Skipped }
	return errors.Is(r.Err, context.Canceled) && !slices.ContainsFunc(r.Steps, begun)
}
