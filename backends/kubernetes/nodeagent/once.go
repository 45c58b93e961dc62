package nodeagent

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/report"
)

// syncTimeout is how long --once waits for the source to sync.
const syncTimeout = time.Minute

// runOnce reconciles every NodeConfig once. The error carries the exit code.
func (a *agent) runOnce(ctx context.Context) error {
	loop := a.prepare(ctx)
	results := a.reporter.results

	if !a.backend.snapshot {
		if err := a.waitForSync(ctx); err != nil {
			return err
		}
	}

	a.verifiedPass(ctx, loop)

	if ctx.Err() != nil {
		skipped := maps.Clone(a.scheduler.states)
		for _, r := range results.List {
			delete(skipped, r.Target)
		}

		for _, id := range slices.Sorted(maps.Keys(skipped)) {
			results.NotStarted(id)
		}

		return ctx.Err()
	}

	if err := a.catalog.err(); err != nil {
		return &report.ExitError{Code: report.ExitUnreadable, Err: err}
	}

	unreadable, invalid := a.backend.source.Errors()
	for _, err := range unreadable {
		results.Add(drift.Result{Err: &report.ExitError{Code: report.ExitUnreadable, Err: err}})
	}

	for _, err := range invalid {
		results.Add(drift.Result{Err: report.Invalid(err)})
	}

	if failed := results.Count(report.Failed); failed > 0 {
		return &report.ExitError{
			Code: results.Code(),
			Err:  fmt.Errorf("%d of %d runs failed", failed, len(results.List)),
		}
	}

	return nil
}

// verifiedPass runs every NodeConfig once. If the pass changed the host, it then checks the successful NodeConfigs
// again. If a later NodeConfig has undone the work of an earlier one, it reports the earlier one as failed.
func (a *agent) verifiedPass(ctx context.Context, loop *drift.Loop) {
	var succeeded []drift.Target
	loop.Done = func(res drift.Result) {
		o := a.runner.active[res.Target]
		inSync := res.Err == nil && res.Last().InSync()
		if o != nil && o.selection.Enforce != nil && inSync {
			succeeded = append(succeeded, a.runner.host.Target(res.Target, o.selection.Enforce))
		}

		a.finishRun(ctx, res)
	}

	loop.Pass(ctx)

	if a.holdsUpdates {
		loop.Pass(ctx)
	}

	list := a.reporter.results.List
	anyChanged := slices.ContainsFunc(list, func(r report.Result) bool { return r.Changed })
	if len(list) == 1 || !anyChanged || ctx.Err() != nil {
		return
	}

	for _, res := range drift.Undone(ctx, succeeded) {
		a.startRun(ctx, res.Target)
		a.finishRun(ctx, res)
	}
}

// waitForSync blocks until the NodeConfigs, their data and the facts are loaded.
func (a *agent) waitForSync(ctx context.Context) error {
	timeout := time.After(syncTimeout)
	for {
		if err := a.refresh(ctx); err != nil {
			return err
		}

		unsynced := a.catalog.unsynced()
		if unsynced == nil {
			return nil
		}

		select {
		case <-a.backend.source.Notify():
		case <-ctx.Done():
			return ctx.Err()
		case <-timeout:
			return &report.ExitError{
				Code: report.ExitUnreadable,
				Err:  fmt.Errorf("timed out after %s: %w", syncTimeout, unsynced),
			}
		}
	}
}
