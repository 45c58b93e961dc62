package restart

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"

	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/service/systemd"
)

// StepField is the drift.Step.Field that puts the steps of a change and its service restarts in one
// group, so that the restarts are skipped if the change fails.
const StepField = "change and restarts"

// A Change describes a change to a host that requires restarts, such as the resources of a NodeConfig. The caller
// makes the change, and Plan provides the steps before and after it.
//
// A crash may happen between any two of those steps. The next run depends on the journal:
//
//	no record: nothing was changed, or all restarts are verified.
//	"ensuring": the change may be complete, partial or missing. Apply it again, then
//	  restart the units, even if nothing was left to change.
//	"restarting": the change was made. Restart the units that have not been restarted
//	  since. If there is new drift, the journal returns to "ensuring": all units are
//	  restarted after the new change.
type Change struct {
	Pending Pending
	// Units are restarted and reloaded after the change. If there are none, any restarts that are still pending from an
	// earlier change are dropped.
	Units Units
	// Files are the files that the change writes. If systemd reads one of them, a daemon-reload follows the change
	// even without units.
	Files []string
	// Observe observes the resources of the change. It is called after the change, to find out whether the change had
	// any effect.
	Observe func(context.Context) (declared, observed drift.State, err error)
}

// WithUnits extends the declared and the observed state of a change, so that pending restarts and unhealthy units show
// as drift. It adds one field that lists the pending restarts, and one field for each failed or crash-looping unit.
func (c *Change) WithUnits(ctx context.Context, declared, observed drift.State) (_, _ drift.State, _ error) {
	if err := c.Pending.check(ctx, c.Units); err != nil {
		return nil, nil, err
	}

	pending := c.pendingWithEdited() // a copy, because observations may run concurrently

	none, units := pending.field(ctx)
	var healthy, health drift.State
	if units.Value == nil { // a pending restart verifies the units itself
		healthy, health = pending.health(ctx, c.Units)
	}

	return slices.Concat(declared, drift.State{none}, healthy), slices.Concat(observed, drift.State{units}, health), nil
}

// pendingWithEdited returns a copy of c.Pending that knows which units the change's files define.
func (c *Change) pendingWithEdited() Pending {
	pending := c.Pending
	pending.edited = UnitsOf(pending.View, c.Files)

	if len(pending.edited) > 0 && !booted(pending.View) {
		pending.edited = nil
	}

	return pending
}

// staysDown reports whether a unit with the state s is meant to be down after the change.
func (p Pending) staysDown(name string, s systemd.State) bool {
	unit := systemd.FullName(name)
	failedBefore := s.ActiveState == "failed" && slices.Contains(p.WasDown, unit)

	// A oneshot that was active, such as postgresql.service, is inactive only if somebody has stopped it.
	isStopped := s.Succeeded() && slices.Contains(p.RanBefore, unit)

	return failedBefore || isStopped || (s.Down() && slices.Contains(p.Stops, unit))
}

// A Plan says whether a run must apply a Change and which services it must restart, given the
// current drift and any restarts that an earlier run left pending.
type Plan struct {
	// MustApply is set if the caller must apply the change, because there is drift or an earlier attempt was
	// interrupted.
	MustApply bool
	// Findings are what the change has to correct. After an interrupted attempt they include Field.
	Findings drift.Report

	change   *Change
	found    drift.Report // the findings, without those about unhealthy units
	checks   []drift.Step // the steps that check the unhealthy units
	before   Record       // the existing record, if isOpen
	isOpen   bool
	loadErr  error
	restarts bool // there are units to restart, or systemd has files to reload
	made     bool // a tracked step has changed something
}

// Plan decides whether this run must apply the change and restart services, from the drift in found
// and the stored pending restarts. found must come from comparing the states that WithUnits
// returns.
func (c *Change) Plan(ctx context.Context, found drift.Report) *Plan {
	c.Pending = c.pendingWithEdited()
	p := &Plan{change: c, found: found}

	p.before, p.isOpen, p.loadErr = c.Pending.Journal.Load(ctx)
	if p.loadErr != nil {
		return p
	}

	p.checks = c.Pending.healthSteps(found)
	p.found = slices.DeleteFunc(slices.Clone(found), isHealthField)
	p.Findings = slices.DeleteFunc(slices.Clone(p.found), func(f drift.Finding) bool { return f.Path.String() == Field })
	p.MustApply = !p.Findings.InSync()

	if !p.isOpen && !p.MustApply {
		return p
	}

	isUnitFile := func(file string) bool { return IsUnitFile(c.Pending.View, file) }
	reloads := slices.ContainsFunc(c.Files, isUnitFile) || (p.isOpen && p.before.reloads())

	p.restarts = len(c.Units.All()) > 0 || (reloads && booted(c.Pending.View))
	if reloads && !p.restarts {
		c.Pending.noteNotBooted()
	}

	if wasInterrupted := p.isOpen && p.before.Phase != Restarting; wasInterrupted && p.restarts && !p.MustApply {
		p.MustApply = true
		p.Findings = p.found
	}

	return p
}

// Around returns the steps to run before and after the change's own steps, to keep track of and
// perform its service restarts. The restart step comes last, and waits until all other targets in
// the batch have made their changes.
func (p *Plan) Around(steps []drift.Step) (before, after []drift.Step) {
	switch {
	case p.loadErr != nil:
		return []drift.Step{p.change.Pending.refuse(p.found, p.loadErr)}, nil
	case p.MustApply && p.restarts:
		return p.journaled(steps)
	case p.restarts:
		return nil, []drift.Step{p.change.resume(p.before)}
	case p.isOpen:
		return nil, []drift.Step{p.change.drop()}
	case p.MustApply:
		return nil, nil
	default:
		return nil, p.checks
	}
}

// journaled returns the steps that make sure that services are restarted after a change, even if
// Keel is killed. before saves the list of units to restart. after updates that list and restarts
// them.
func (p *Plan) journaled(steps []drift.Step) (before, after []drift.Step) {
	c := p.change
	rec := c.newRecord(p.before)

	needed := "systemd may need a daemon-reload"
	if all := c.Units.All(); len(all) > 0 {
		needed = strings.Join(all, ", ") + " may need a restart"
	}

	save := drift.Step{
		Field:        StepField,
		Text:         "record that " + needed,
		Internal:     true,
		Writes:       []drift.Path{{Field}},
		AllowUnknown: true,
		Do:           func(ctx context.Context) (bool, error) { return false, c.Pending.Journal.Save(ctx, rec) },
	}

	// Let the save step declare the same writes as the change. If the engine refuses the change, it then refuses this
	// step too, so a change that is never attempted leaves no record.
	for _, s := range steps {
		save.Writes = append(save.Writes, s.Writes...)
		save.AllowUnknown = save.AllowUnknown && s.AllowUnknown
	}

	settle := drift.Step{
		Field:    StepField,
		Text:     "record what must be restarted",
		Internal: true,
		Do: func(ctx context.Context) (bool, error) {
			ineffective := p.made && !save.AllowUnknown && c.hadNoEffect(ctx, p.found)

			if err := ctx.Err(); err != nil {
				return false, err
			}

			interrupted := p.isOpen && p.before.Phase == Ensuring
			follows := slices.ContainsFunc(steps, func(s drift.Step) bool { return s.Deferred })

			if (p.made && !ineffective) || interrupted || follows {
				return false, c.Pending.recordChange(ctx, &rec, rec.Names())
			}

			return false, p.restore(ctx) // the change had no effect
		},
	}

	// Announce the restart before the deferred steps, among which an earlier target may check the same units.
	if forecast := c.Pending.Forecast; forecast != nil {
		settle.DryRun = func(context.Context) error {
			forecast.ExpectRestart(c.Units.All()...)
			return nil
		}
	}

	for _, check := range p.checks { // the restart replaces the checks of the unhealthy units
		settle.Writes = append(settle.Writes, check.Writes...)
	}

	first := c.Pending
	first.ordered = true

	restart := first.step(c.Units, c.syncRecord)
	restart.Field = StepField

	return []drift.Step{save}, []drift.Step{settle, restart}
}

// Track wraps step so that the plan learns whether it changed anything, and thus whether restarts
// are needed. Wrap every step of the change.
func (p *Plan) Track(step drift.Step) drift.Step {
	do := step.Do
	if do == nil || !p.restarts {
		return step
	}

	step.Do = func(ctx context.Context) (bool, error) {
		changed, err := do(ctx)
		p.made = p.made || changed

		// If a step has to wait before anything was changed, the wrapper restores the journal,
		// because the new record would cause a needless restart.
		wait, mustWait := errors.AsType[*drift.Wait](err)
		if mustWait && !p.made {
			if err := p.restore(ctx); err != nil {
				return false, fmt.Errorf("restore the restart journal while waiting (%s): %w", wait.Reason, err)
			}
		}

		return changed, err
	}

	return step
}

// restore resets the stored list of pending restarts to what it was when the plan was made.
func (p *Plan) restore(ctx context.Context) error {
	if p.isOpen {
		return p.change.Pending.Journal.Save(ctx, p.before)
	}

	return p.change.Pending.Journal.Clear(ctx)
}

func (c *Change) drop() drift.Step {
	return drift.Step{
		Text:   "drop the pending restarts",
		Writes: []drift.Path{{Field}},
		Do:     func(ctx context.Context) (bool, error) { return true, c.Pending.Journal.Clear(ctx) },
	}
}

// resume returns the step for the restarts that an earlier run left pending.
func (c *Change) resume(rec Record) drift.Step {
	c.syncUnits(&rec)
	if rec.empty() {
		return c.drop()
	}

	return c.Pending.resuming(rec).step(rec.units(), c.syncRecord)
}

// newRecord returns the list of pending restarts to save before the change is made. It carries over
// the unit states from before, the list that an earlier run left.
func (c *Change) newRecord(before Record) Record {
	rec := Record{
		Phase:      Ensuring,
		Units:      map[string]string{},
		Order:      c.Units.All(),
		Reload:     true,
		Dependents: before.Dependents,
	}

	for _, unit := range rec.Order {
		was, _ := before.name(unit)
		rec.Units[unit] = before.Units[was] // keep the ID, because an interrupted restart may have stopped the unit
		rec.setDown(unit, before.IsDown(unit))
	}

	c.setReloads(&rec)
	return rec
}

// syncRecord updates the pending restarts in rec to match the units that are declared now. If the
// change is already made, it also saves the systemd InvocationID of each added unit, to tell later
// whether the unit has restarted.
func (c *Change) syncRecord(ctx context.Context, rec *Record) error {
	if added := c.syncUnits(rec); len(added) > 0 && rec.Phase == Restarting {
		return c.Pending.recordChange(ctx, rec, added)
	}
	return nil
}

// syncUnits updates the pending restarts in rec to match the units that are declared now, and
// returns the units that it added. A unit that has already been restarted is not added again.
func (c *Change) syncUnits(rec *Record) (added []string) {
	units := map[string]string{}
	for _, unit := range c.Units.All() {
		was, known := rec.name(unit)
		id, pending := rec.Units[was]
		// Newly declared units need a restart too, because they still run with the old
		// configuration.
		if pending || !known {
			units[unit] = id
		}
		if !known {
			added = append(added, unit)
		}
	}

	rec.Units = units
	rec.Order = c.Units.All()
	c.setReloads(rec)

	return added
}

// setReloads records which units must be reloaded instead of restarted.
func (c *Change) setReloads(rec *Record) {
	before := rec.ReloadUnits
	rec.ReloadUnits = map[string]string{}
	for _, unit := range c.Units.Reload {
		if _, pending := rec.Units[unit]; pending {
			rec.ReloadUnits[unit] = before[unit]
		}
	}
}

// hadNoEffect reports whether all drift is still there after the change, as happens with chmod on some file systems.
// Such a change requires no restart.
func (c *Change) hadNoEffect(ctx context.Context, before drift.Report) bool {
	declared, observed, err := c.Observe(ctx)
	if err != nil {
		return false
	}

	after := drift.Compare(declared, observed)
	drifts := 0
	for _, f := range before {
		if f.Verdict != drift.Drift || f.Path.String() == Field {
			continue
		}

		drifts++

		if !slices.ContainsFunc(after, func(g drift.Finding) bool { return reflect.DeepEqual(f, g) }) {
			return false
		}
	}

	return drifts > 0
}
