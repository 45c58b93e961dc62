package restart

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"sync"

	"github.com/tlspu/keel/core/drift"
)

// A target applies a change and then the restarts that it requires.
//
// A crash may happen between any two steps of Plan. The next run depends on the
// journal:
//
//	no record: nothing was changed, or all restarts are verified.
//	"ensuring": the change may be complete, partial or missing. Apply it again, then
//	  restart the units, even if nothing was left to change.
//	"restarting": the change was made. Restart the units that have not been restarted
//	  since. If there is new drift, the journal returns to "ensuring": all units are
//	  restarted after the new change.
type target struct {
	drift.Planner // applies the change
	pending       Pending
	units         Units
	paths         []string
	// The last observation, and whether the next Observe must repeat it. A handler without
	// Observe reports success only once, but the restart step triggers a second
	// observation.
	mu       sync.Mutex // Observe may run concurrently
	declared drift.State
	observed drift.State
	again    bool
}

// Forget drops cached observations, those of the change included.
func (t *target) Forget() { t.pending.Forget() }

// Observe appends Field to what the change observes.
func (t *target) Observe(ctx context.Context) (declared, observed drift.State, err error) {
	declared, observed = t.repeated()
	if declared == nil {
		declared, observed, err = t.Planner.Observe(ctx)
		if err != nil {
			return nil, nil, err
		}
	}

	t.mu.Lock()
	t.declared = declared
	t.observed = observed
	t.mu.Unlock()

	if err := t.pending.check(ctx, t.units); err != nil {
		return nil, nil, err
	}

	none, units := t.pending.field(ctx)
	var healthy, health drift.State
	if units.Value == nil { // a pending restart verifies the units itself
		healthy, health = t.pending.health(ctx, t.units)
	}

	declared = slices.Concat(declared, drift.State{none}, healthy)
	observed = slices.Concat(observed, drift.State{units}, health)
	return declared, observed, nil
}

// Texts returns the texts of the change.
func (t *target) Texts(ctx context.Context) drift.Texts {
	return drift.TextsOf(ctx, t.Planner)
}

// repeated returns the last observation if the next Observe must return it again.
func (t *target) repeated() (declared, observed drift.State) {
	t.mu.Lock()
	defer t.mu.Unlock()

	if !t.again {
		return nil, nil
	}

	t.again = false
	return t.declared, t.observed
}

// Plan returns the change's steps. If the change requires restarts, Plan wraps them in
// steps that write the journal and then restart and verify the units.
func (t *target) Plan(ctx context.Context, r drift.Report) ([]drift.Step, error) {
	rec, open, err := t.pending.Journal.Load(ctx)
	if err != nil {
		return []drift.Step{t.pending.refuse(r, err)}, nil
	}

	checks := t.pending.healthSteps(r)
	r = slices.DeleteFunc(slices.Clone(r), isHealthField)
	if !open && r.InSync() {
		return checks, nil
	}

	others := slices.DeleteFunc(slices.Clone(r), func(f drift.Finding) bool {
		return f.Path.String() == Field
	})

	reload := t.reloads() || (open && rec.reloads())
	if len(t.units.All()) == 0 && (!reload || !booted(t.pending.View)) {
		if reload {
			t.pending.noteNotBooted()
		}
		return t.planWithoutRestart(ctx, others, open)
	}

	if open && others.InSync() {
		if rec.Phase == Restarting {
			return []drift.Step{t.resume(rec)}, nil
		}

		others = r // apply the change again: it may be incomplete
	}

	steps, err := t.Planner.Plan(ctx, others)
	if err != nil || !drift.Acts(steps) {
		return steps, err
	}

	return t.withJournal(r, steps, rec, open, checks), nil
}

// reloads reports whether systemd reads one of the files that the change writes.
func (t *target) reloads() bool {
	return slices.ContainsFunc(t.paths, func(path string) bool { return IsUnitFile(t.pending.View, path) })
}

// planWithoutRestart plans a change that needs no restart, and drops the existing record if there is
// one.
func (t *target) planWithoutRestart(ctx context.Context, others drift.Report, open bool) (steps []drift.Step, err error) {
	if !others.InSync() {
		steps, err = t.Planner.Plan(ctx, others)
	}

	if err != nil || !open {
		return steps, err
	}

	return append(slices.Clip(steps), t.drop()), nil
}

func (t *target) drop() drift.Step {
	return drift.Step{
		Text:   "drop the pending restarts",
		Writes: []drift.Path{{Field}},
		Do:     func(ctx context.Context) (bool, error) { return true, t.pending.Journal.Clear(ctx) },
	}
}

// resume returns the step for the restarts that an earlier run left pending.
func (t *target) resume(rec Record) drift.Step {
	t.syncUnits(&rec)
	if rec.empty() {
		return t.drop()
	}

	return t.pending.resuming(rec).step(rec.units(), t.syncRecord)
}

// withJournal puts the change's steps between those that write the journal. before is the
// existing record, if open.
func (t *target) withJournal(
	r drift.Report,
	steps []drift.Step,
	before Record,
	open bool,
	checks []drift.Step,
) []drift.Step {
	rec := t.newRecord(before)

	needed := "systemd may need a daemon-reload"
	if all := t.units.All(); len(all) > 0 {
		needed = strings.Join(all, ", ") + " may need a restart"
	}

	const field = "change and restarts"
	save := drift.Step{
		Field:        field,
		Text:         "record that " + needed,
		Internal:     true,
		Writes:       []drift.Path{{Field}},
		AllowUnknown: true,
		Do: func(ctx context.Context) (bool, error) {
			return false, t.pending.Journal.Save(ctx, rec)
		},
	}

	restore := func(ctx context.Context) error {
		if open {
			return t.pending.Journal.Save(ctx, before)
		}
		return t.pending.Journal.Clear(ctx)
	}

	made := false
	ensure := make([]drift.Step, 0, len(steps))
	for _, s := range steps {
		// If the change will be refused, so is the write of the journal before it: a
		// change that is not attempted leaves no record.
		save.Writes = append(save.Writes, s.Writes...)
		save.AllowUnknown = save.AllowUnknown && s.AllowUnknown
		ensure = append(ensure, tracked(s, field, &made, restore))
	}

	settle := drift.Step{
		Field:    field,
		Text:     "record what must be restarted",
		Internal: true,
		Do: func(ctx context.Context) (bool, error) {
			ineffective := made && !save.AllowUnknown && t.hadNoEffect(ctx, r)

			if err := ctx.Err(); err != nil {
				return false, err
			}

			interrupted := open && before.Phase == Ensuring
			follows := slices.ContainsFunc(steps, func(s drift.Step) bool { return s.Deferred && !s.Recheck })

			if (made && !ineffective) || interrupted || follows {
				return false, t.pending.recordChange(ctx, &rec, rec.Names())
			}

			return false, restore(ctx) // the change had no effect
		},
	}
	for _, check := range checks { // the recorded restart takes their place
		settle.Writes = append(settle.Writes, check.Writes...)
	}

	first := t.pending
	first.ordered = true
	verify := first.step(t.units, t.syncRecord)
	verify.Field = field

	if save.AllowUnknown {
		verify = t.repeatingObservation(verify)
	}

	return slices.Concat([]drift.Step{save}, ensure, []drift.Step{settle, verify})
}

// newRecord returns the record that precedes a change. It takes over what the existing one,
// before, knows about the units.
func (t *target) newRecord(before Record) Record {
	rec := Record{
		Phase:      Ensuring,
		Units:      map[string]string{},
		Order:      t.units.All(),
		Reload:     true,
		Dependents: before.Dependents,
	}

	for _, unit := range rec.Order {
		was, _ := before.name(unit)
		rec.Units[unit] = before.Units[was] // a restart that began may have stopped it
		rec.setDown(unit, before.IsDown(unit))
	}

	t.setReloads(&rec)
	return rec
}

// repeatingObservation returns a step after which Observe repeats the last observation.
func (t *target) repeatingObservation(step drift.Step) drift.Step {
	do := step.Do
	step.Do = func(ctx context.Context) (bool, error) {
		t.mu.Lock()
		t.again = true
		t.mu.Unlock()

		return do(ctx)
	}

	return step
}

// syncRecord updates the record to the units that are declared now.
func (t *target) syncRecord(ctx context.Context, rec *Record) error {
	if added := t.syncUnits(rec); len(added) > 0 && rec.Phase == Restarting {
		return t.pending.recordChange(ctx, rec, added)
	}
	return nil
}

// syncUnits drops units from the record that are no longer declared, and adds and returns
// those that are new: they run with the configuration from before the change too. A unit
// that has left the record stays out of it.
func (t *target) syncUnits(rec *Record) (added []string) {
	units := map[string]string{}
	for _, unit := range t.units.All() {
		was, known := rec.name(unit)
		id, pending := rec.Units[was]
		if pending || !known {
			units[unit] = id
		}
		if !known {
			added = append(added, unit)
		}
	}

	rec.Units = units
	rec.Order = t.units.All()
	t.setReloads(rec)

	return added
}

// setReloads records which units must be reloaded instead of restarted.
func (t *target) setReloads(rec *Record) {
	before := rec.ReloadUnits
	rec.ReloadUnits = map[string]string{}
	for _, unit := range t.units.Reload {
		if _, pending := rec.Units[unit]; pending {
			rec.ReloadUnits[unit] = before[unit]
		}
	}
}

// hadNoEffect reports whether all drift is still there after the change, as with chmod on some
// file systems. Such a change requires no restart.
func (t *target) hadNoEffect(ctx context.Context, before drift.Report) bool {
	declared, observed, err := t.Planner.Observe(ctx)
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

// tracked returns step s of the change as part of field. It sets made once s changed
// something. If s must wait before anything was changed, it restores the journal: a
// record would cause a needless restart.
func tracked(s drift.Step, field string, made *bool, restore func(context.Context) error) drift.Step {
	s.Field = field

	do := s.Do
	if do == nil {
		return s
	}

	s.Do = func(ctx context.Context) (bool, error) {
		changed, err := do(ctx)
		*made = *made || changed

		wait, mustWait := errors.AsType[*drift.Wait](err)
		if mustWait && !*made {
			if err := restore(ctx); err != nil {
				return false, fmt.Errorf("restore the restart journal while waiting (%s): %w", wait.Reason, err)
			}
		}

		return changed, err
	}

	return s
}
