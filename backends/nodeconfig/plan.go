package nodeconfig

import (
	"context"
	"slices"

	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/report"
	"github.com/tlspu/keel/core/service/restart"
)

// A plan holds the steps of a Run, which are carried out in the order of the struct's fields. The whole run is planned
// in advance, because two things must know every step before the first change: a dry run, and the check that
// administrators can still log in.
type plan struct {
	// journal records the restarts that the changes will require.
	journal []drift.Step
	// beforeRestart holds the ordinary resources: all of them, unless the list has a resource of type restart.
	beforeRestart stage
	// pruneLast prunes the objects that are no longer declared, except for those in a plannedResource.pruneFirst.
	pruneLast    []drift.Step
	restart      []drift.Step
	afterRestart stage // empty unless the list has a resource of type restart
}

// A stage is a sequence of resources to apply. A run has two: the resources before the services
// restart, and those after.
type stage struct {
	resources []plannedResource
	verify    *drift.Step // nil for the short form, and if the stage was not planned
}

type plannedResource struct {
	*resource

	pruneFirst []drift.Step // prunes the objects that must be gone before the resource is applied
	apply      drift.Step
	// hasDrift is false for a resource that is only observed again, in case an earlier one has affected it.
	hasDrift bool
}

// expected returns the steps that are known to be needed, in order. It omits the resources that have no drift yet.
func (p plan) expected() []drift.Step {
	return slices.Concat(p.journal, p.beforeRestart.expected(), p.pruneLast, p.restart, p.afterRestart.expected())
}

func (s stage) expected() (steps []drift.Step) {
	for _, res := range s.resources {
		if res.hasDrift {
			steps = append(append(steps, res.pruneFirst...), res.apply)
		}
	}

	return steps
}

// Plan implements drift.Planner. It returns the steps that Reconcile is expected to take.
func (r *Run) Plan(ctx context.Context, found drift.Report) ([]drift.Step, error) {
	makePlan := r.planChanges
	if r.config.IsReadOnly() {
		makePlan = r.planAudit
	}

	p, err := makePlan(ctx, found)

	return p.expected(), err
}

// planChanges returns the plan that corrects the drift in a report. It changes nothing.
func (r *Run) planChanges(ctx context.Context, found drift.Report) (p plan, err error) {
	// Another process may have made two paths refer to the same file, so the claims are resolved again.
	r.applier.Claims.Set(r.id, r.config.Claimant())

	if err := r.applier.Claims.Conflict(r.id); err != nil {
		return plan{}, report.Invalid(err)
	}

	later, found := split(found, func(f drift.Finding) bool {
		return slices.ContainsFunc(r.resources[r.restartAt:], func(res *resource) bool { return res.name == f.Path[0] })
	})

	journal := r.restarts.Plan(ctx, found)
	_, own := split(journal.Findings, func(f drift.Finding) bool { return f.Path[0] == OrphanedField })

	if !own.InSync() {
		p.beforeRestart, err = r.planStage(ctx, own, 0, r.restartAt)
	}
	if err == nil && journal.MustApply {
		err = r.planPruning(ctx, &p, journal)
	}
	if err != nil {
		return plan{}, err
	}

	for i, res := range p.beforeRestart.resources {
		p.beforeRestart.resources[i].apply = journal.Track(res.apply)
	}

	p.journal, p.restart = journal.Around(p.expected())

	for i, step := range p.restart {
		p.restart[i] = r.asRestart(step)
	}

	hasWork := journal.MustApply || drift.Acts(p.restart) || !later.InSync()
	if r.restartAt == len(r.resources) || !hasWork {
		return p, nil
	}

	// The later resources need the restart, so it cannot wait for the end of the pass, and its failure skips them.
	for i := range p.restart {
		p.restart[i].Field = restart.StepField
		p.restart[i].Deferred = false
	}

	p.afterRestart, err = r.planStage(ctx, later, r.restartAt, len(r.resources))

	return p, err
}

// planStage plans the resources r.resources[first:end]. Once one resource has drift, all later resources get a step
// too, because the change may affect them.
func (r *Run) planStage(ctx context.Context, found drift.Report, first, end int) (s stage, _ error) {
	hasPlain := slices.ContainsFunc(r.resources[first:end], (*resource).isPlain)

	var fields []drift.Path

	for _, res := range r.resources[first:end] {
		fields = append(fields, drift.Path{res.name})
		own := res.findings(found)

		followsChange := len(s.resources) > 0 || first > 0
		if res.doesNothing() || (own.InSync() && !followsChange) {
			continue
		}

		steps, err := res.target.Plan(ctx, own)
		if err != nil {
			return stage{}, err
		}

		apply := r.resourceStep(res, steps[0]) // a handler always plans one step
		apply.AllowUnknown = hasPlain
		s.resources = append(s.resources, plannedResource{resource: res, apply: apply, hasDrift: !own.InSync()})
	}

	if r.isList {
		s.verify = &drift.Step{
			Field:        restart.StepField,
			Text:         "verify resources",
			Writes:       fields,
			AllowUnknown: true,
			Do:           func(ctx context.Context) (bool, error) { return false, verifyResources(ctx, r.resources[:end]) },
		}
	}

	return s, nil
}

// resourceStep wraps the step that a handler has planned for res, so that it can run as part of a
// NodeConfig. If the NodeConfig has a list of resources, the result is named after res, and checks
// the host again before it acts, because an earlier resource may have changed the host.
func (r *Run) resourceStep(res *resource, step drift.Step) drift.Step {
	ensure := step.Do

	if r.isList {
		step.Detail = step.Text
		step.Title = step.Text
		step.Text = "apply " + res.name
		step.Writes = []drift.Path{{res.name}}
		step.OwnErrors = false

		ensure = func(ctx context.Context) (bool, error) { return r.ensure(ctx, res) }
	}

	if r.isList && !hasDefaultName(res.name, res.spec.Handler.Name()) {
		step.Title = res.name + ": " + step.Title
	}

	if r.applier.env.ReadOnly {
		step.DryRun = func(ctx context.Context) error {
			return r.config.redact(r.applier.forecast.Try(ctx, res.forecastStep(ctx)))
		}
	}

	step.Do = func(ctx context.Context) (changed bool, err error) {
		wasPlain := res.hasOnlyRegularFiles()

		changed, err = ensure(ctx)
		res.succeeded = err == nil

		if !wasPlain || !res.hasOnlyRegularFiles() {
			r.applier.deciders.drop()
		}

		return changed, err
	}

	return r.asChange(step)
}

// planPruning adds to p the steps that remove what the NodeConfig no longer declares. They run
// after the resources are applied, so that an old file remains if its replacement fails. Something
// that is in a resource's way is removed before that resource; see pruner.mustPrecede.
func (r *Run) planPruning(ctx context.Context, p *plan, journal *restart.Plan) error {
	pruner := pruner{inv: r.inventory, triggers: r.triggers}
	resources := p.beforeRestart.resources

	for i, group := range pruner.groups(ctx) {
		step, err := pruner.plan(ctx, group, i > 0)
		if err != nil {
			return err
		}

		step = journal.Track(r.asChange(step))
		needsPlace := func(res plannedResource) bool { return res.hasDrift && pruner.mustPrecede(res.name, group[0]) }

		if at := slices.IndexFunc(resources, needsPlace); at >= 0 {
			step.Deferred = false
			resources[at].pruneFirst = append(resources[at].pruneFirst, step)
		} else {
			p.pruneLast = append(p.pruneLast, step)
		}
	}

	return nil
}

// asChange wraps a step that changes the host, so that its failure skips the run's later changes.
// After a change, the step also has the paths of NodeConfigs checked for conflicts again, because a
// new symlink can make two paths lead to the same file.
func (r *Run) asChange(step drift.Step) drift.Step {
	do := step.Do

	step.Field = restart.StepField
	step.Do = func(ctx context.Context) (changed bool, err error) {
		changed, err = do(ctx)
		if changed {
			r.applier.Claims.HostChanged(r.id)
		}

		return changed, err
	}

	return step
}

// asRestart wraps a step that restarts services, which may create directories, symlinks and mounts.
func (r *Run) asRestart(step drift.Step) drift.Step {
	if do := step.Do; do != nil {
		step.Do = func(ctx context.Context) (changed bool, err error) {
			defer r.applier.deciders.drop()

			return do(ctx)
		}
	}

	return step
}

// split returns the findings that match, and the others.
func split(found drift.Report, matches func(drift.Finding) bool) (matching, others drift.Report) {
	differs := func(f drift.Finding) bool { return !matches(f) }

	return slices.DeleteFunc(slices.Clone(found), differs), slices.DeleteFunc(slices.Clone(found), matches)
}
