package transaction

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/tlspu/keel/core/change/history"
	"github.com/tlspu/keel/core/change/regression"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/service/restart"
	"github.com/tlspu/keel/core/service/systemd"
)

// A probation holds what decides whether the changes of one document are kept: what worked before them must work after
// them. It lasts from the first change until the document's units have been restarted and verified.
//
//  1. Just before a change, takeBaseline runs the test of the program that reads the file, and savePending stores what
//     has passed.
//  2. When all documents of the pass have made their changes, Check repeats those tests. No service has seen a new
//     file yet.
//  3. If a step fails, such as a restart, noteFailure asks whether a unit that ran before is down.
//  4. After all restarts, checkConnections tests that the caller's next connection reaches sshd, and that a proxy's
//     connections reach its backends.
//
// New versions of packages get further checks; see packageProbation. If any of these finds a regression, Supervise rolls
// back all documents on probation that share the test or the unit.
type probation struct {
	target   drift.Target
	packages packageProbation

	// checks passed before the changes, and must pass after them.
	checks []heldCheck
	// earlier are the attempts of earlier runs that have no verdict either; see resume.
	earlier   []history.Version
	isResumed bool
	// stored is the document's record in the regression.Store, or nil.
	stored *regression.Pending
	// allJournals is Document.Journals, including those that an earlier run has left.
	allJournals []string

	// isChanging is set from Admit to the Check before the restarts.
	isChanging bool
	// isComplete is set from that Check on.
	isComplete bool
	// isHalfway is set if a step has failed in that time, so that the restarts are skipped.
	isHalfway bool
	// isUnchecked is set while Check has yet to see the latest changes.
	isUnchecked bool
	// isInterrupted is set if the run was cancelled or has to wait, so that it cannot reach a verdict.
	isInterrupted bool
	// isDecided is set once the probation has ended.
	isDecided bool

	// broken is what Supervise must roll back for, or nil. outcome is the result of that rollback.
	broken  *breakage
	outcome *outcome
}

// A heldCheck is a check that a document's changes must not break.
type heldCheck struct {
	regression.ProgramCheck

	// isOfLogin is set for a test of the caller's login. needsRestarts is set if it says nothing before the restarts.
	isOfLogin     bool
	needsRestarts bool
}

// A breakage is a regression of a program's test or of a unit.
type breakage struct {
	*regression.Regression

	// Either unit is the full name of the unit that is down, or test is the test that has failed.
	unit string
	test heldCheck
	// isOfPackages is set if a packageProbation has found the regression.
	isOfPackages bool
}

type outcome struct {
	isComplete bool
	err        error
}

func (p *probation) holds(check string) bool {
	return slices.ContainsFunc(p.checks, func(c heldCheck) bool { return c.Name == check })
}

// isOnProbation reports whether the document has changes that have no verdict yet.
func (c *change) isOnProbation() bool {
	return (c.touched || len(c.earlier) > 0) && !c.isDecided && c.Result.InEffect() && c.Result != history.PartlyUndone
}

// isHeld reports whether the named test must pass for the changes of any document to be kept.
func (t *Transaction) isHeld(check string) bool {
	return slices.ContainsFunc(t.documents, func(d *history.Document) bool {
		return t.changes[d.Name].holds(check) && t.changes[d.Name].isOnProbation()
	})
}

// findsRegressions reports whether changes go on probation. An undo does not, because it is the way back, and verifies
// its units itself.
func (t *Transaction) findsRegressions() bool {
	return !t.SkipRollout && !t.DryRun && t.Undoes == 0 && RunsServices(t.env, &t.tree.View)
}

func (t *Transaction) programs() regression.Host {
	return regression.Host{Run: t.env.Run, Files: &t.tree.View, Root: t.env.Root, UsesRC: runsRC(t.env, &t.tree.View)}
}

// checksOfUnits returns the tests of the programs that a document restarts or reloads.
func (t *Transaction) checksOfUnits(c *change) (checks []heldCheck) {
	for _, unit := range c.Units.All() {
		if check, found := t.programs().ForUnit(unit); found {
			checks = append(checks, heldCheck{ProgramCheck: check})
		}
	}

	return checks
}

// takeBaseline runs the tests that a change may affect, unless their results from before the pass are known. A file's
// own validate command replaces them.
func (t *Transaction) takeBaseline(ctx context.Context, c *change, change host.Change) {
	t.forgetResults()

	c.isDecided = false

	hasValidator := change.Reversal != nil && change.Reversal.Validator != ""
	if hasValidator || !t.findsRegressions() {
		return
	}

	checks := t.checksOfUnits(c)
	restarted := restart.Units{Restart: c.Units.Restart}

	for _, check := range t.programs().AllForFile(change.Path()) {
		if !check.PredictsStart || !restarted.Has(check.Unit) {
			checks = append(checks, heldCheck{ProgramCheck: check})
		}
	}

	t.hold(ctx, c, checks...)

	for _, check := range checks {
		if ofBackends, isProxy := t.backendCheck(check.ProgramCheck); isProxy && t.worked[check.Name] {
			t.hold(ctx, c, ofBackends)
		}
	}
}

// forgetResults makes the next checks test the host again, because it is changing.
func (t *Transaction) forgetResults() {
	clear(t.passes)

	if t.logins != nil {
		t.logins.Forget()
	}
}

func (t *Transaction) backendCheck(program regression.ProgramCheck) (_ heldCheck, isProxy bool) {
	check, isProxy := t.programs().BackendCheck(program, t.backends)
	return heldCheck{ProgramCheck: check, needsRestarts: true}, isProxy
}

// holdLoopback makes a change of the firewall keep the connections within the host.
func (t *Transaction) holdLoopback(ctx context.Context, c *change, effects []drift.Effect) {
	if t.findsRegressions() && affects(ofFirewall, c.Document, effects) {
		t.hold(ctx, c, t.loopbackCheck())
	}
}

func (t *Transaction) loopbackCheck() heldCheck {
	return heldCheck{ProgramCheck: t.programs().LoopbackCheck(), needsRestarts: true}
}

// hold makes those of the checks that pass before the pass a condition for keeping the document's changes.
func (t *Transaction) hold(ctx context.Context, c *change, checks ...heldCheck) {
	for _, check := range checks {
		t.worked.Take(ctx, check.Check)

		if t.worked[check.Name] && !c.holds(check.Name) {
			c.checks = append(c.checks, check)
		}
	}

	c.isUnchecked = c.isUnchecked || len(c.checks) > 0
}

// AwaitsChecks implements drift.Supervisor.
func (t *Transaction) AwaitsChecks(target drift.Target) bool {
	if t.pendingStore().Had(target.ID()) && t.findsRegressions() {
		_ = t.resume(t.changeOf(target)) // Admit reports the error, if there is anything to change
	}

	if t.Watchdog != nil && t.Agent {
		t.resumeUnderWatchdog(t.changeOf(target))
	}

	c := t.changes[target.ID()]
	if c == nil {
		return false
	}

	c.target = target

	return c.outcome != nil || c.hasNewPackages() || (c.isUnchecked && c.isOnProbation())
}

// Check implements drift.Supervisor. It repeats the tests that passed before the document's changes. In the middle of
// the changes, it repeats only those of the programs that are about to restart, because the files of others may be
// incomplete.
func (t *Transaction) Check(ctx context.Context, target drift.Target, isComplete bool) bool {
	c := t.changes[target.ID()]
	if c == nil {
		return true
	}

	c.isInterrupted = c.isInterrupted || ctx.Err() != nil
	c.isChanging = !isComplete
	c.isComplete = isComplete

	if !c.isInterrupted {
		t.repeatChecks(ctx, c, isComplete)
	}

	c.restarted = c.restarted || (!isComplete && c.broken == nil)

	return c.broken == nil
}

func (t *Transaction) repeatChecks(ctx context.Context, c *change, isComplete bool) {
	// Another document may have changed the files of a program that this one restarts.
	checks := slices.DeleteFunc(t.checksOfUnits(c), func(check heldCheck) bool {
		return !t.isHeld(check.Name)
	})

	if isComplete && c.isOnProbation() {
		checks = append(checks, c.checks...)
	}

	t.compare(ctx, c, slices.DeleteFunc(checks, func(check heldCheck) bool { return check.needsRestarts }))

	if c.broken == nil {
		c.isInterrupted = ctx.Err() != nil
		c.isUnchecked = c.isUnchecked && !isComplete
	}
}

// checkConnections repeats the checks of the caller's login and of backends after the restarts of all documents. It also
// runs after an interruption, which a lockout itself may have caused.
func (t *Transaction) checkConnections(ctx context.Context, c *change) {
	isComplete := func(check heldCheck) bool { return !check.isOfLogin && !check.needsRestarts }

	if c.broken == nil && c.isOnProbation() {
		t.compare(ctx, c, slices.DeleteFunc(slices.Clone(c.checks), isComplete))
	}
}

// compare sets c.broken if one of the checks passed before the changes, and fails now.
func (t *Transaction) compare(ctx context.Context, c *change, checks []heldCheck) {
	for _, check := range checks {
		if t.passes[check.Name] {
			continue
		}

		if found := t.worked.Compare(ctx, check.Check); found != nil {
			c.broken = &breakage{Regression: found, test: check}
			return
		}

		t.passes[check.Name] = ctx.Err() == nil
	}
}

// noteFailure receives the errors of a document's failed steps. It sets c.broken if a unit that ran before the changes
// is down, or has rejected its files in a reload. Any other failed restart stays pending, and is retried.
func (t *Transaction) noteFailure(ctx context.Context, c *change, failure error) {
	needsOnlyReboot := errors.As(failure, new(*handler.RebootRequiredError))

	switch {
	case failure == nil, needsOnlyReboot:
		return
	case errors.As(failure, new(*drift.Wait)), errors.Is(failure, context.Canceled):
		c.isInterrupted = true
		return
	}

	c.isHalfway = c.isHalfway || c.isChanging
	c.packages.isRestored = c.packages.isRestored || errors.Is(failure, handler.ErrRestored)

	// The watchdog's owner answers any failure with a rollback.
	if c.broken != nil || t.Watchdog != nil || !c.isOnProbation() || !t.findsRegressions() {
		return
	}

	for _, unit := range c.Running {
		ran := regression.Baseline{unit: true}

		if found := ran.Compare(ctx, t.unitCheck(c, unit, failure)); found != nil {
			c.broken = &breakage{Regression: found, unit: unit}
			return
		}
	}
}

// unitCheck tests whether a unit still works after a failure. A unit that is merely stopped passes, because the
// document may have stopped it, unless the failure is about that unit or comes from its restart.
func (t *Transaction) unitCheck(c *change, unit string, failure error) regression.Check {
	test := func(ctx context.Context) error {
		crash, hasCrashed := errors.AsType[*systemd.UnitError](failure)
		if hasCrashed && systemd.FullName(crash.Unit) == unit {
			return fmt.Errorf("%s: %w", unit, crash)
		}

		rejection, isRejected := errors.AsType[*restart.RejectedError](failure)
		if isRejected && systemd.FullName(rejection.Unit) == unit && !t.wasInvalid(unit) {
			return rejection
		}

		s, err := t.manager().State(ctx, unit)
		if err != nil {
			return regression.NoVerdict(err)
		}

		isUp := s.Active() || s.Succeeded() || s.Skipped() || s.LoadState != "loaded"
		missedRestart := !c.isHalfway && c.Units.Has(unit) && !isUp

		if missedRestart || c.Verifier().IsBroken(s) {
			return fmt.Errorf("%s ran before the change, and is down", unit)
		}

		return nil
	}

	return regression.Check{Name: unit, Run: test}
}

// wasInvalid reports whether the program of a unit failed its own test before the pass.
func (t *Transaction) wasInvalid(unit string) bool {
	check, _ := t.programs().ForUnit(unit)
	worked, isKnown := t.worked[check.Name]

	return isKnown && !worked
}

// blamed returns the changes on probation that may have caused a breakage. One test or restart has served them all, so
// it is unknown which of them is wrong.
func (t *Transaction) blamed(b *breakage) (a attempts) {
	readsUnit := func(check heldCheck) bool { return check.Unit == b.unit }

	for _, d := range t.documents {
		c := t.changes[d.Name]

		sharesUnit := b.unit != "" && (slices.Contains(c.Running, b.unit) || slices.ContainsFunc(c.checks, readsUnit))

		// A rollback of a repair would bring back the drift, such as a key that someone has planted.
		isExempt := c.Repair && c.touchedAccess && !b.test.isOfLogin

		sharesPackages := b.isOfPackages && c.hasNewPackages()

		if (sharesUnit || sharesPackages || c.holds(b.Check)) && c.isOnProbation() && !isExempt {
			a.current = append(a.current, c)
			a.earlier = append(a.earlier, c.earlier...)
		}
	}

	return a
}

// rollBackRegression rolls back the changes that may have caused c.broken. The failure holds the errors of c's steps.
func (t *Transaction) rollBackRegression(ctx context.Context, c *change, active []string, failure error) (reverted bool, _ error) {
	b := c.broken
	c.broken = nil

	blamed := t.blamed(b)
	cause := t.explain(b, blamed, c.HidesOutput(), failure)

	if b.test.isOfLogin && len(blamed.current) > 0 {
		cause = errors.Join(t.WithRemedy(cause), t.recordSideEffects(ctx, blamed))
	}

	if t.Watchdog != nil || len(blamed.current) == 0 {
		return false, cause
	}

	if slices.ContainsFunc(blamed.current, func(member *change) bool { return member.packages.newSeries }) {
		for _, member := range blamed.current {
			member.isUnchecked = true // so that each later run fails too, until the host works again
			member.outcome = &outcome{err: cause}
		}

		return false, cause
	}

	if b.unit == "" {
		t.worked[b.Check] = true
		blamed.mustPass = []regression.Check{b.test.Check}
	}

	isComplete, err := t.rollBack(ctx, blamed, active, cause)

	for _, member := range blamed.current {
		member.outcome = &outcome{isComplete: isComplete, err: err}
	}

	if b.unit != "" || b.test.needsRestarts || slices.ContainsFunc(blamed.current, (*change).hasNewPackages) {
		t.pause(ctx, err, blamed.current...)
	}

	return isComplete && c.outcome != nil, err
}

// explain returns the cause of a rollback.
func (t *Transaction) explain(b *breakage, blamed attempts, sensitive bool, failure error) error {
	cause := b.Err(sensitive || blamed.hidesOutput() || t.readsSecrets(b.Check))

	switch {
	case failure == nil, errors.As(failure, new(restart.StaysPendingError)), errors.Is(failure, errFirstStep):
	case errors.As(cause, new(*systemd.UnitError)) && errors.As(failure, new(*systemd.UnitError)): // it is part of the failure
		cause = failure
	case errors.As(cause, new(*restart.RejectedError)): // so is this
		cause = failure
	default:
		cause = fmt.Errorf("%w; %w", failure, cause)
	}

	var names []string
	for _, member := range blamed.current {
		names = append(names, member.Name)
	}

	if len(names) > 1 {
		cause = fmt.Errorf("%w; these documents were applied together: %s", cause, handler.Listed(names))
	}

	if b.unit != "" || IsLockout(cause) || errors.Is(cause, regression.ErrForbidden) ||
		errors.Is(cause, regression.ErrLoopback) || slices.ContainsFunc(blamed.current, (*change).hasNewPackages) {
		return cause
	}

	if b.test.needsRestarts {
		return fmt.Errorf("%w\ncorrect the address or the path, or provide the new one first", cause)
	}

	return fmt.Errorf("%w\ncorrect the document, or, if the file becomes valid only later, give it its own validate command", cause)
}

// readsSecrets reports whether the named test may quote a file to which any document has written a Secret.
func (t *Transaction) readsSecrets(check string) bool {
	paths, err := t.store.SecretPaths()

	isCheck := func(reader regression.ProgramCheck) bool { return reader.Name == regression.ProgramOf(check) }

	return err != nil || slices.ContainsFunc(paths, func(path string) bool {
		return slices.ContainsFunc(t.programs().AllForFile(path), isCheck)
	})
}
