package cli

import (
	"cmp"
	"context"
	"slices"

	"github.com/tlspu/keel/core/change/transaction"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
)

// A prunable is a target that is pruned when its document leaves the host.
type prunable interface {
	// IsLeaving reports whether the document was deleted, or no longer selects this host.
	IsLeaving() bool
	// Awaited returns those of the unapplied targets that must succeed before the document is pruned.
	Awaited(ctx context.Context, unapplied []string) []string
}

func isLeaving(t drift.Target) bool {
	document, ok := t.(prunable)

	return ok && document.IsLeaving()
}

// A delayError says why a leaving target was not pruned.
type delayError string

func (e delayError) Error() string { return string(e) }

// checkDelay returns a delayError if t is leaving, and has to wait for another target.
func (b *batchRun) checkDelay(ctx context.Context, t drift.Target) error {
	if !isLeaving(t) {
		return nil
	}

	var unapplied []string

	for id, isUnapplied := range b.unapplied {
		if isUnapplied {
			unapplied = append(unapplied, id)
		}
	}

	slices.Sort(unapplied)

	if awaited := t.(prunable).Awaited(ctx, unapplied); len(awaited) > 0 {
		return delayError(transaction.ExplainDelay(awaited, transaction.PruneCommand(b.env, t.ID())))
	}

	return nil
}

// runLeavingLast applies the targets in order, and the leaving ones after all others.
func (b *batchRun) runLeavingLast(ctx context.Context, targets []drift.Target) {
	staying := slices.DeleteFunc(slices.Clone(targets), isLeaving)
	leaving := slices.DeleteFunc(slices.Clone(targets), func(t drift.Target) bool { return !isLeaving(t) })

	for _, t := range staying {
		b.unapplied[t.ID()] = true
	}

	together := b.replacements(ctx, staying, leaving)
	if len(together) == 0 {
		b.runAll(ctx, slices.Concat(staying, leaving))
		return
	}

	b.runAll(ctx, slices.DeleteFunc(staying, func(t drift.Target) bool { return slices.Contains(together, t) }))

	for _, t := range together {
		b.unapplied[t.ID()] = false // the leaving targets do not begin if one of these fails
	}

	if slices.ContainsFunc(leaving, func(t drift.Target) bool { return b.checkDelay(ctx, t) != nil }) {
		for _, t := range together {
			b.unapplied[t.ID()] = true
		}

		b.runAll(ctx, slices.Concat(together, leaving))

		return
	}

	b.runAsOne(ctx, slices.Concat(together, leaving))
}

// replacements returns the targets that must share one checked change with the leaving ones. These are the targets that
// the leaving ones wait for. If only some of those have health checks, it begins with the first that has, because the
// later ones may depend on it.
func (b *batchRun) replacements(ctx context.Context, staying, leaving []drift.Target) (together []drift.Target) {
	if len(leaving) == 0 || b.results.DryRun {
		return nil
	}

	isChecked := slices.ContainsFunc(leaving, b.transaction.HasHealthChecks)

	for _, t := range staying {
		awaits := func(l drift.Target) bool { return len(l.(prunable).Awaited(ctx, []string{t.ID()})) > 0 }
		if !slices.ContainsFunc(leaving, awaits) {
			continue
		}

		// An invalid target runs on its own, and then delays the pruning.
		found := drift.Check(ctx, t).Before
		if found == nil || found.InSync() {
			continue
		}

		isChecked = isChecked || b.transaction.HasHealthChecks(t)
		if isChecked {
			together = append(together, t)
		}
	}

	return together
}

// runAsOne applies targets as one checked change.
func (b *batchRun) runAsOne(ctx context.Context, targets []drift.Target) {
	var planners []drift.Planner

	for _, t := range targets {
		b.put(ctx, t)
		planners = append(planners, t.(drift.Planner))
	}

	if ctx.Err() != nil {
		return
	}

	b.currentTarget = targets[0].ID()

	for _, r := range b.transaction.EnsureAsOne(ctx, planners...) {
		b.loop.Schedule.Remove(r.Target)
		delete(b.pending, r.Target)

		// The other targets come first, and report the cause of a failure.
		b.unapplied[r.Target] = r.Err != nil && !handler.OnlyNeedsReboot(r)
		if b.unapplied[r.Target] {
			r.Err = cmp.Or(b.checkDelay(ctx, b.all[r.Target]), r.Err)
		}

		b.record(ctx, r)
	}
}
