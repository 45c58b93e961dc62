package transaction

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"

	"github.com/tlspu/keel/core/accounts/access"
	"github.com/tlspu/keel/core/change/history"
	"github.com/tlspu/keel/core/change/netstate"
	"github.com/tlspu/keel/core/change/regression"
	"github.com/tlspu/keel/core/change/revert"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/report"
	"github.com/tlspu/keel/core/service/restart"
)

// attempts are the changes that one rollback reverts together.
type attempts struct {
	// current are documents of this pass, in the order of their changes.
	current []*change
	// earlier are the unfinished attempts of earlier runs on which those build.
	earlier []history.Version
	// mustPass are the checks that the changes have broken. The rollback is complete only if they pass again.
	mustPass []regression.Check
}

func attemptsOf(c *change) attempts { return attempts{current: []*change{c}} }

func (a attempts) documents() (all []*history.Document) {
	for _, v := range a.earlier {
		all = append(all, v.Document)
	}

	for _, c := range a.current {
		all = append(all, c.Document)
	}

	return all
}

func (a attempts) hidesOutput() bool {
	return slices.ContainsFunc(a.documents(), (*history.Document).HidesOutput)
}

// kernel returns the firewall and the network from before the first change to them, or nil.
func (a attempts) kernel() (first *netstate.Snapshot) {
	for _, c := range a.current {
		if c.kernel != nil {
			first = first.Or(c.kernel)
		}
	}

	return first
}

// A rollbackError is the error of a run whose changes were rolled back, completely or in part.
type rollbackError struct{ error }

func (e rollbackError) Unwrap() error { return e.error }

// rollBack reverts changes in this process, without a watchdog. The active argument lists further units that must be
// running afterwards. The returned error wraps the given cause, and describes the outcome of the rollback.
func (t *Transaction) rollBack(ctx context.Context, a attempts, active []string, cause error) (complete bool, _ error) {
	records, err := t.recordsOf(a)

	options := revert.Options{
		Tree:            t.tree,
		Run:             t.env.Run,
		Handlers:        t.env.Handlers,
		Root:            t.env.Root,
		Mode:            revert.Rollback,
		Recorder:        t.writer,
		OnlyOverwritten: true,
		Sensitive:       a.hidesOutput(),
	}

	plan := revert.New(ctx, options, records)

	// The rollback must not cause a lockout itself. A script may have disabled the earlier administrators, so that
	// access now depends on the new ones.
	if err := access.CheckDraft(&t.tree.View, plan.Draft(), t.env.Now()); IsLockout(err) {
		return false, fmt.Errorf("the changes were not rolled back, because access now depends on the earlier steps and a rollback "+
			"would lock you out: %w", cause)
	}

	var problems []error

	kernelErr := a.kernel().Around(ctx, t.env.Run, func() { problems = plan.Apply(ctx, t.unitsOf(a, active)) })

	t.forgetResults()

	problems = append(problems, kernelErr, err, t.worked.Compare(ctx, a.mustPass...).Err(true))

	for _, d := range a.documents() {
		problems = append(problems, RemoveJournals(t.tree, d.Journals))
	}

	t.guard.forget()

	if err := errors.Join(append(plan.Problems(), problems...)...); err != nil {
		t.noteRollback(ctx, a, history.PartlyUndone, report.OneLine(err))
		return false, rollbackError{fmt.Errorf("rollback incomplete (%s) after: %w", report.OneLine(err), cause)}
	}

	t.noteRollback(ctx, a, history.RolledBack, "")

	if versions := plan.RestoredVersions(); versions != "" {
		cause = fmt.Errorf("%w; %s", cause, versions)
	}

	return true, rollbackError{fmt.Errorf("rolled back: %w", cause)}
}

// recordsOf returns the undo records of the attempts, oldest first. After an error, it still returns the readable ones.
func (t *Transaction) recordsOf(a attempts) (all []*host.UndoRecord, errs error) {
	documents := map[int][]string{} // by the number of the entry

	for _, v := range a.earlier {
		documents[v.Number] = append(documents[v.Number], v.Name)
	}

	add := func(records []*host.UndoRecord, names []string) {
		isOfOthers := func(r *host.UndoRecord) bool { return !slices.Contains(names, r.Document) }
		all = append(all, slices.DeleteFunc(records, isOfOthers)...)
	}

	for _, number := range slices.Sorted(maps.Keys(documents)) {
		records, err := t.store.Records(number)
		errs = errors.Join(errs, err)

		add(records, documents[number])
	}

	var current []string
	for _, c := range a.current {
		current = append(current, c.Name)
	}

	records, err := t.writer.Records()
	add(records, current)

	return all, errors.Join(errs, err)
}

// unitsOf returns the units that a rollback must restart and verify, or nil if it can leave them all alone.
func (t *Transaction) unitsOf(a attempts, active []string) *revert.Units {
	isTouched := len(a.earlier) > 0 || slices.ContainsFunc(a.current, func(c *change) bool { return c.touched })
	if !isTouched || !RunsServices(t.env, &t.tree.View) {
		return nil
	}

	units := &revert.Units{Run: t.env.Run, Active: active}

	for _, c := range a.current {
		units.Active = restart.Union(units.Active, c.Running)
		units.Failed = restart.Union(units.Failed, c.Failed)

		if c.restarted || t.Undoes != 0 {
			units.Listed = units.Listed.With(c.Units)
		}
	}

	// The verifier may quote the log of a unit only if none of the documents forbids that.
	all := history.Document{Sensitive: a.hidesOutput()}

	for _, d := range a.documents() {
		all.Units = all.Units.With(d.Units)
		all.Window = max(all.Window, d.Window)
	}

	for _, v := range a.earlier { // it is unknown whether they got as far as their restarts
		units.Listed = units.Listed.With(v.Units)
	}

	units.Verifier = all.Verifier()

	return units
}

// noteRollback records the result of a rollback, and what it has left on the host.
func (t *Transaction) noteRollback(ctx context.Context, a attempts, result history.Result, left string) {
	for _, c := range a.current {
		c.NoteRollback(result, left)
	}

	if len(a.earlier) == 0 {
		return
	}

	results := map[history.Part]history.Result{}
	for _, v := range a.earlier {
		results[history.Part{Number: v.Number, Document: v.Name}] = result
	}

	_ = t.store.SetResults(ctx, results) // at worst, keel history still shows them as unfinished
}

// RemoveJournals deletes the given journals, the files in which Keel lists unfinished work such as
// pending restarts. Call it after a rollback, so that no later run resumes that work. Paths outside
// Keel's own directories are ignored.
func RemoveJournals(tree *host.Tree, journals []string) (errs error) {
	for _, journal := range journals {
		if host.OwnPath(path.Clean(journal)) {
			_, err := tree.Own().Remove(journal)
			errs = errors.Join(errs, err)
		}
	}

	return errs
}
