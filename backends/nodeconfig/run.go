package nodeconfig

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/service/restart"
)

// A Run brings a host in line with one NodeConfig. Applier.Target resolves the NodeConfig into a Run, and drift.Ensure
// or a drift.Loop then calls Reconcile, which has the whole run in order. keel diff only calls Observe and Plan.
//
// A run is usually part of a pass, in which keel apply or an agent runs all NodeConfigs that are due. It is supervised
// by the transaction (a transaction.Transaction), which refuses changes that would lock the administrators out, and
// records all other changes so that they can be reverted.
//
// If the second of three resources fails, the run ends like this:
//
//   - The first resource stays changed, and the third is skipped.
//   - Nothing more is pruned, and no service is restarted. The journal keeps the pending restart, and the triggers keep
//     the pending onChange commands, for a later run.
//   - The inventory has the changes that were made, because each resource's tracker writes them as they happen. Only
//     Run.record is skipped, so the new parameters are not marked as applied.
//
// Without spec.rollout the host stays that way, and keel undo can revert the first resource. The transaction rolls the
// run back at once only if it has changed how administrators log in, because half of that could lock them out, or if it
// has broken something that worked before, such as the configuration of nginx.
//
// With spec.rollout the run does exactly the same. But its caller has armed a watchdog beforehand, and answers the
// error by rolling back all changes of the run, including the first resource. That caller is
// transaction.Transaction.Ensure in keel apply, and package nodeagent/update in a cluster.
//
// A rollback also restores the inventory, except for the files that list a new package which the rollback cannot
// remove. It deletes the journal and the triggers if this run created them. If they existed before, it leaves them as
// they are, because they hold unfinished work of an earlier run.
type Run struct {
	id      string
	applier *Applier
	config  *Config
	// unresolved is set if the NodeConfig is invalid or in conflict. The fields below are then incomplete.
	unresolved error

	resources []*resource
	// restartAt is the index of the resource of type restart, or len(resources) if the services restart at the end.
	restartAt int
	// isList is false for the short form of a NodeConfig, whose one resource has no name.
	isList bool

	inventory *inventorySync
	restarts  *restart.Change // nil in Audit mode, and if the NodeConfig is idle
	triggers  triggers
}

// ID implements drift.Target.
func (r *Run) ID() string { return r.id }

// Reconcile implements drift.Reconciler.
func (r *Run) Reconcile(ctx context.Context, rec *drift.Reconciliation) (err error) {
	defer r.forgetOutcomes()

	// A rollback may follow a failure or a health check, and restores lists and symlinks.
	defer func() {
		if !rec.IsDryRun() && (err != nil || r.config.Rollout != nil) {
			r.applier.deciders.drop()
		}
	}()

	// The engine has already called Run.Observe. That fails if the NodeConfig could not be resolved, or if an older
	// NodeConfig claims one of its objects.
	found, err := rec.Observed()
	if err != nil {
		return err
	}

	if rec.IsDryRun() && len(r.inventory.left()) > 0 {
		next := r.inventory.afterRun(ctx)
		r.inventory.noteAdopted(ctx, r.inventory.released(next))
	}

	if found.InSync() && !r.config.Suspend && !r.config.IsReadOnly() {
		if err := rec.ResumeChecks(ctx); err != nil {
			return err
		}
	}

	if r.config.Suspend || found.InSync() {
		return r.record(ctx, rec)
	}

	// A dry run takes no lock. It tries each step of the plan on a forecast of the host.
	if rec.IsDryRun() {
		return rec.Preview(ctx, found)
	}

	makePlan := r.planChanges
	if r.config.IsReadOnly() {
		makePlan = r.planAudit // which turns drift into an error
	}

	// Under the host lock, observe again, check the claims again, apply the resources and prune.
	err = rec.Change(ctx, func(found drift.Report) error {
		p, err := makePlan(ctx, found)
		if err != nil {
			return err
		}

		return p.apply(ctx, rec)
	})
	if err != nil {
		return err
	}

	// First wait: let the other NodeConfigs of the pass make their changes, so that one restart serves them all. The
	// programs' own tests run just before it.
	ctx = rec.AwaitPass(ctx)
	if err := rec.RunDeferred(ctx); err != nil {
		return err
	}

	// Second wait: let the others restart their services too, so that the periods in which the services must stay up
	// overlap. Then verify that they stay up and that no drift is left. Verify also returns the error of a failed
	// resource.
	ctx = rec.AwaitPass(ctx)
	if err := rec.Verify(ctx); err != nil {
		return err
	}

	// A required reboot is reported last, so that it blocks neither the other resources nor the restart.
	for _, res := range r.resources {
		if res.reboot != nil {
			return fmt.Errorf("%s: %w", res.name, res.reboot)
		}
	}

	return r.record(ctx, rec)
}

// apply carries out the plan: it applies the resources, prunes what is no longer declared, and
// schedules or performs the service restarts. The outcome of each step goes to rec. After a
// failure, the remaining steps are listed as skipped.
func (p plan) apply(ctx context.Context, rec *drift.Reconciliation) error {
	// The transaction refuses the whole plan if it foresees a lockout.
	if err := rec.Admit(ctx, p.expected()); err != nil {
		return err
	}

	// The journal is written first, so that no crash can lose the restart.
	rec.Do(ctx, p.journal...)
	// Despite its name, beforeRestart holds all ordinary resources. Only those that are listed after a resource of type
	// restart are in afterRestart.
	p.beforeRestart.apply(ctx, rec)
	// Objects that are no longer declared are pruned after the resources, so that the old object remains if its
	// replacement fails. The exceptions are in each resource's pruneFirst.
	rec.Do(ctx, p.pruneLast...)

	// Do skips the restart itself, which is a deferred step that rec.RunDeferred runs later. If the list has a resource
	// of type restart, the step is not deferred, and runs here.
	if restartsNow := drift.Acts(p.restart) && !p.restart[len(p.restart)-1].Deferred; restartsNow && !rec.MayRestart(ctx) {
		return nil
	}

	rec.Do(ctx, p.restart...)
	p.afterRestart.apply(ctx, rec)

	return nil
}

// apply applies the resources of a stage in the order of their list.
func (s stage) apply(ctx context.Context, rec *drift.Reconciliation) {
	for _, res := range s.resources {
		// pruneFirst prunes what cannot wait for pruneLast: an old object that is in the way of this resource, such as
		// a unit that occupies its port, or an object that this resource watches.
		rec.Do(ctx, res.pruneFirst...)
		rec.Do(ctx, res.apply) // calls Run.ensure

		if res.reboot != nil {
			rec.Excuse(drift.Path{res.name})
		}
	}

	// A resource may have undone an earlier one, and so may a later NodeConfig of the pass.
	if s.verify != nil {
		rec.Do(ctx, *s.verify) // calls verifyResources
		rec.Watch(s.verify.Writes...)
	}
}

// ensure applies one item of spec.resources. It first compares the resource with the host again,
// because an earlier resource may have changed the host: a package may create a user, a directory
// or a unit.
func (r *Run) ensure(ctx context.Context, res *resource) (changed bool, err error) {
	pending, err := r.triggers.pending()
	if err != nil {
		return false, &ResourceError{res.name, err}
	}

	// The commands that watch the resource are triggered before the resource changes, so that no crash can lose them.
	// The engine calls this hook before each step with a nil done, and again afterwards with the step's outcome.
	fire := func(ctx context.Context, _ int, _ drift.Step, done *drift.Outcome) error {
		if done != nil {
			return nil
		}

		return r.triggers.fire(ctx, res.name)
	}

	// The argument of targetIf tells the handler whether the resource is triggered: a resource that it watches has
	// changed, so its onChange command must run.
	result := drift.Ensure(ctx, res.targetIf(slices.Contains(pending, res.name)), drift.Options{Hook: fire})
	err = errors.Join(result.Err, r.triggers.settle(ctx, res.name, pending, result))

	res.reboot, _ = errors.AsType[*handler.RebootRequiredError](err)
	if err != nil && res.reboot == nil {
		return result.Changed, &ResourceError{res.name, err}
	}

	return result.Changed, nil
}

// verifyResources fails if one of the resources has drifted again since it was applied.
func verifyResources(ctx context.Context, resources []*resource) error {
	for _, res := range resources {
		if res.doesNothing() || res.isPlain() || res.reboot != nil {
			continue
		}

		checked := drift.Check(ctx, res.target)
		if checked.Err != nil {
			return fmt.Errorf("%s: %w", res.name, &ResourceError{res.name, checked.Err})
		}

		for _, f := range checked.Before {
			if f.Verdict == drift.Drift {
				return fmt.Errorf("%s was undone by a later resource or another program: %s: declared %s, observed %s",
					res.name, f.Path, drift.Text(f.Declared), drift.Text(f.Observed))
			}
		}
	}

	return nil
}

// record updates the stored list of what the NodeConfig has on the host (its inventory) after a
// successful run. It marks the declared parameters as applied, and drops what was pruned or is
// gone. That bookkeeping counts as neither a change nor drift.
func (r *Run) record(ctx context.Context, rec *drift.Reconciliation) error {
	if rec.IsDryRun() || ctx.Err() != nil || !r.HasOutdatedRecords(ctx) {
		return nil
	}

	var updateErr error

	lockErr := rec.Locked(ctx, func() {
		r.inventory.noteOrphaned(r.inventory.afterRun(ctx))
		updateErr = r.inventory.tolerate(r.inventory.update(ctx))
	})

	return cmp.Or(lockErr, updateErr)
}

// forgetOutcomes resets the outcomes of the resources, so that the Run can be reconciled again, for example after a
// wait for the package manager's lock.
func (r *Run) forgetOutcomes() {
	for _, res := range r.resources {
		res.succeeded = false
		res.reboot = nil
	}
}

// A ResourceError attributes an error to an entry of spec.resources. It does not change the
// error's text.
type ResourceError struct {
	Name string
	Err  error
}

func (e *ResourceError) Error() string { return e.Err.Error() }

func (e *ResourceError) Unwrap() error { return e.Err }
