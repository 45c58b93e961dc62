package nodeagent

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/tlspu/keel/backends/nodeconfig"
	"github.com/tlspu/keel/backends/nodeconfig/arrivals"
)

// commitSpan is how far apart the changes of one commit may reach a running agent. Flux, for example, deletes an old
// NodeConfig some seconds after it has created the new one.
const commitSpan = 30 * time.Second

// Awaited returns the sorted names of the NodeConfigs that must succeed before the named one is pruned.
func (a *agent) Awaited(ctx context.Context, name string) []string {
	if _, isLeaving := a.leaving[name]; !isLeaving {
		return nil
	}

	c := a.Desired(name)
	if c == nil {
		return nil
	}

	isApplied := func(name string) bool {
		isValid := a.catalog.entries[name].document.Err == nil

		return isValid && a.scheduler.hasTried(name) && !a.scheduler.states[name].unapplied
	}

	return a.runner.host.Awaited(ctx, c, slices.DeleteFunc(a.Names(), isApplied))
}

// Leaving returns the sorted names of the NodeConfigs that this node has yet to prune.
func (a *agent) Leaving() []string { return slices.Sorted(maps.Keys(a.leaving)) }

// noteArrivals records the latest revisions of the named NodeConfigs.
func (a *agent) noteArrivals(changed []string, isComplete bool) {
	revisions := map[string]arrivals.Revision{}

	for _, name := range changed {
		e := a.catalog.entries[name]
		if e.resolved == nil || e.awaitingData() {
			continue // after a restart, it may well be the revision that is recorded
		}

		revisions[name] = e.resolved.Arrival(e.document.Err)

		if e.resolved.Intent == nodeconfig.Leaving {
			a.leaving[name] = nil
		}
	}

	a.runner.host.Arrivals.Note(a.env.Now(), revisions, isComplete)

	// A leaving NodeConfig runs in the same pass as the edit that it waits for, and so before the services restart.
	for name, awaited := range a.leaving {
		if len(awaited) > 0 && len(changed) > 0 {
			a.loop.Schedule.Request(name, a.env.Now())
		}
	}
}

// saveArrivals stores the arrivals of the NodeConfigs that still exist.
func (a *agent) saveArrivals(ctx context.Context) {
	if a.settings.DryRun || a.runner.rootErr != nil {
		return
	}

	a.runner.host.Arrivals.ForgetFunc(a.Deleted)

	if err := a.runner.host.Arrivals.Save(ctx); err != nil {
		a.env.Log.Error("failed to record when NodeConfigs arrived; an old failure may delay a pruning", "err", err)
	}
}

// reviewLeaving schedules each leaving NodeConfig whose reasons to wait have changed, and forgets those that are
// pruned. It reports whether one of them waits for a NodeConfig that is about to run for the first time.
func (a *agent) reviewLeaving(ctx context.Context) (awaitsRun bool) {
	isAboutToRun := func(name string) bool {
		return !a.scheduler.hasTried(name) && !a.catalog.entries[name].awaitingData()
	}

	for name, before := range a.leaving {
		awaited := a.Awaited(ctx, name)
		if !slices.Equal(awaited, before) {
			a.loop.Schedule.Request(name, a.env.Now())
		}

		a.leaving[name] = awaited
		awaitsRun = awaitsRun || slices.ContainsFunc(awaited, isAboutToRun)

		if c := a.Desired(name); c == nil || !a.runner.host.HasYetToPrune(ctx, c) {
			delete(a.leaving, name)
		}
	}

	return awaitsRun
}

// awaitQuiet returns a *drift.Wait as long as nothing may be pruned because of recent edits. It does so for a leaving
// NodeConfig without a rollout, and for the revisions with services that it waits for. They then run in one pass, so that
// no service restarts with both the old and the new files.
func (a *agent) awaitQuiet(name string, e entry) error {
	for leaving, awaited := range a.leaving {
		d := a.catalog.entries[leaving].document
		if len(awaited) == 0 || d == nil || d.Rollout != nil || !e.managed() {
			continue
		}

		if leaving == name || (slices.Contains(awaited, name) && len(a.runner.host.Units(a.Desired(name)).All()) > 0) {
			return a.runner.host.Claims.Settled(a.env.Now())
		}
	}

	return nil
}
