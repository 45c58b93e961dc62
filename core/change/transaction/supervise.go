package transaction

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/tlspu/keel/core/accounts/access"
	"github.com/tlspu/keel/core/change/history"
	"github.com/tlspu/keel/core/change/revert"
	"github.com/tlspu/keel/core/change/watchdog"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/report"
)

// Admit implements drift.Supervisor. It refuses a plan that would lock the administrators out, and any plan while an
// earlier change may still be rolled back. For an admitted plan, it warns about steps that cannot be undone, and saves
// the kernel's network state if needed.
func (t *Transaction) Admit(ctx context.Context, target drift.Target, steps []drift.Step) error {
	c := t.changeOf(target)
	c.target = target

	if c.broken != nil { // the document is about to be rolled back
		return c.broken.Err(true)
	}

	if err := t.checkPause(ctx, c); err != nil {
		return err
	}

	if err := t.CheckIdle(); err != nil {
		return err
	}

	effects := drift.EffectsOf(ctx, steps)
	t.anticipateEffects(c.Document, effects)
	t.warnIfBlind(c, effects)

	if err := t.checkRevertible(c, effects); err != nil {
		return err
	}

	err := t.guard.foresee(ctx, effects, t.DryRun)
	if err == nil && t.DryRun {
		err = t.guard.foreseeSyntax(ctx, effects, c.HidesOutput())
	}

	switch {
	case errors.Is(err, errPossibleLockout):
		if t.DryRun && t.guards(c) {
			t.env.Note(c.Name, err.Error())
		}
	case errors.Is(err, errForGood) && t.OnlyUntilReverted && !c.AllowLockout:
		return fmt.Errorf("%w\nto go ahead, use --allow-lockout", err)
	case err != nil && t.guards(c):
		return t.WithRemedy(err)
	case err != nil:
		t.env.Note(c.Name, err.Error())
	}

	if err := t.saveKernel(ctx, c, effects); err != nil {
		return err
	}

	t.warnOfFinalSteps(ctx, c, steps, effects)

	if t.DryRun {
		return nil
	}

	t.guard.passed = nil // the host was not locked since
	t.current = c
	t.noteRunning(ctx, c, effects)
	c.isChanging = true

	if t.Watchdog != nil && t.Agent {
		t.resumeUnderWatchdog(c)
	}

	if err := t.resume(c); err != nil {
		return err
	}

	t.holdLogin(ctx, c, effects)
	t.holdLoopback(ctx, c, effects)

	return nil
}

// warnIfBlind warns if the effects change the configuration of a running sshd, but the lockout guard has found no
// administrator who can log in. The guard then cannot detect a lockout.
func (t *Transaction) warnIfBlind(c *change, effects []drift.Effect) {
	isOfLogins := func(e drift.Effect) bool { return strings.Contains(e.Path, "/sshd_config") }

	if c.touched || !slices.ContainsFunc(effects, isOfLogins) || !hasServer(t.env, t.tree) {
		return
	}

	defer t.guard.forget()

	if len(t.guard.read(host.NewDraft(&t.tree.View)).Administrators()) == 0 {
		t.env.Note(c.Name, "cannot check whether an administrator can still log in, because no administrator has a "+
			"local key or password (as when you use SSH certificates): try a new login before you close this session")
	}
}

// warnOfFinalSteps warns about the steps and effects that cannot be undone, before any of them runs.
func (t *Transaction) warnOfFinalSteps(ctx context.Context, c *change, steps []drift.Step, effects []drift.Effect) {
	isInSnapshot := func(e drift.Effect) bool { return c.kernel.Covers(e.Subject) }

	// If Keel itself has asked for the confirmation, it is enough that Summary.Notice names such steps.
	wantsRevert := t.ConfirmWithin > 0 && !t.ConfirmAtTerminal

	for _, s := range steps {
		isFinal := wantsRevert && s.Irreversible
		if isFinal && !slices.ContainsFunc(drift.EffectsOf(ctx, []drift.Step{s}), isInSnapshot) {
			t.env.Note(c.Name, "--confirm-within cannot revert this step: "+s.Text)
		}
	}

	for _, e := range effects {
		if t.ConfirmWithin > 0 && e.Package != "" && !e.Copied {
			t.env.Note(c.Name, "package "+e.Package+" stays removed, even if you do not confirm this change")
		}

		losesContent := e.Absent || e.Content != nil || e.Link != ""
		if !t.DryRun || !losesContent {
			continue
		}

		if t.tree.IsOversized(e.Path, e.Follow && !e.Absent) {
			t.warnOfLoss(c, e.Path)
			continue
		}

		info, _ := t.tree.Lstat(e.Path) // the size is 0 if the file is missing
		t.warnOfSize(c, e.Path, info.Size())
	}
}

// warnOfLoss warns that the file at path is too large to back up, so its change cannot be undone.
func (t *Transaction) warnOfLoss(c *change, path string) {
	// This is only a warning. If it were an error, users could block a change, such as the removal
	// of a key, by enlarging their own files.
	t.env.Note(c.Name, path+" is too large to copy, so neither a rollback nor keel undo can restore it")
}

func (t *Transaction) warnOfSize(c *change, path string, size int64) {
	if size > history.MaxBackup && !host.OwnPath(path) {
		t.env.Note(c.Name, fmt.Sprintf("%s is larger than %d MiB, so keel undo cannot restore it", path, history.MaxBackup>>20))
	}
}

// CheckIdle returns an error if an earlier change may still be rolled back, so that a command does not build on that
// change.
func (t *Transaction) CheckIdle() error {
	switch {
	case t.DryRun && (t.Undoes != 0 || t.env.UID != 0): // only root can see a watchdog
		return nil
	case t.Agent, !Booted(&t.tree.View): // no watchdog runs in an image
		return nil
	case t.confirmation != nil:
		return t.confirmation.checkPending()
	case t.Watchdog != nil:
		return checkDecided(watchdog.Open(t.tree, t.env, watchdog.Confirm))
	default:
		return CheckIdle(t.env, t.tree)
	}
}

// WithRemedy takes an error from the lockout guard, and adds a hint on how to override the guard.
func (t *Transaction) WithRemedy(lockout error) error {
	switch {
	case errors.Is(lockout, errRejected), errors.Is(lockout, errSudoers): // no hint, because nobody wants a syntax error
		return lockout
	case t.Agent:
		return fmt.Errorf("%w; to go ahead, set spec.allowLockout", lockout)
	case runsRC(t.env, &t.tree.View): // FreeBSD has no watchdog, and so no --confirm-within
		return fmt.Errorf("%w\nto go ahead, use --allow-lockout", lockout)
	default:
		return fmt.Errorf("%w\nto go ahead, use --confirm-within or --allow-lockout", lockout)
	}
}

// IsLockout reports whether err means that the lockout guard has refused a change.
func IsLockout(err error) bool { return errors.As(err, new(*access.LockoutError)) }

// Supervise implements drift.Supervisor. It calls the given function, which performs a part of the change, and then
// checks that the administrators can still log in. It rolls back all changes of the document in three cases:
//
//   - The function has caused a lockout that could not be predicted, for example through a script.
//   - The function has failed after it changed something that affects logins, so that change may be half complete.
//   - The change has broken something else that worked before; see probation.
//
// If Options.Watchdog is set, Supervise leaves the rollback to that watchdog.
func (t *Transaction) Supervise(ctx context.Context, target drift.Target, part func() error) (reverted bool, err error) {
	t.current = t.changes[target.ID()]
	defer func() { t.current = nil }()

	if c := t.current; c != nil && c.outcome != nil { // it was rolled back together with another document
		return c.outcome.isComplete, c.outcome.err
	}

	mayRestart := t.current != nil && len(t.current.Units.All()) > 0
	if mayRestart {
		t.guard.remember(ctx)
	}

	followsRestarts := t.current != nil && t.current.isComplete

	failure := part()

	c := t.current
	if c == nil {
		return false, nil
	}

	c.restarted = c.restarted || (mayRestart && c.broken == nil)
	mayHaveStopped := !followsRestarts || mayRestart || c.hasNewPackages() || failure != nil

	t.notePackagesDone(c, false)
	unchecked := t.afterRestarts(ctx, c)

	ctx = context.WithoutCancel(ctx)

	if mayHaveStopped {
		t.noteStopped(ctx, c)
	}

	t.noteFailure(ctx, c, failure)

	before, lockout := t.guard.review(ctx, c.HidesOutput())
	c.access = cmp.Or(c.access, before)

	if followsRestarts && lockout == nil {
		t.checkConnections(ctx, c)
	}

	if lockout != nil {
		err = before.recordDifferences(ctx, t.writer, host.RecorderFunc(t.record))
	}

	for _, log := range t.logs() {
		err = errors.Join(err, log.Seal(ctx))
	}

	if err == nil {
		err = t.setCheckpoint(ctx, nil)
	}

	lockout = cmp.Or(lockout, c.refusal)
	c.refusal = nil
	clear(c.preserved)

	if lockout == nil || !t.guards(c) {
		if c.broken != nil {
			return t.rollBackRegression(ctx, c, before.servers(), errors.Join(failure, err))
		}

		if t.mustNotStayHalfway(c, failure) {
			if c.kernel != nil { // a firewall that a script has saved would return at the next boot
				err = errors.Join(err, t.recordSideEffects(ctx, attemptsOf(c)))
			}

			return t.rollBack(ctx, attemptsOf(c), before.servers(), errors.Join(failure, err))
		}

		// The journals were written in advance, for changes that have not happened.
		if failure != nil && t.isWithoutEffect(c) {
			err = errors.Join(err, RemoveJournals(t.tree, c.Journals))
		}

		if unchecked != nil {
			return false, errors.Join(failure, unchecked, err)
		}

		return false, err
	}

	err = errors.Join(t.WithRemedy(lockout), err)
	if t.Watchdog != nil {
		return false, err
	}

	reverted, err = t.rollBack(ctx, attemptsOf(c), before.servers(), err)
	if c.touched {
		t.pause(ctx, err, c)
	}

	return reverted, err
}

// isWithoutEffect reports whether a document has so far changed nothing but Keel's own files.
func (t *Transaction) isWithoutEffect(c *change) bool {
	records, err := t.writer.Records()

	return err == nil && !c.restarted && history.Effects(records)[c.Name] == nil
}

// mustNotStayHalfway reports whether a failed change is too dangerous to leave half applied, and
// must be rolled back even if no rollback was requested. The main case is a new change to how
// administrators log in.
func (t *Transaction) mustNotStayHalfway(c *change, failure error) bool {
	waits := errors.As(failure, new(*drift.Wait)) || errors.As(failure, new(*handler.RebootRequiredError))
	resumes := t.Agent && errors.Is(failure, context.Canceled)

	if failure == nil || waits || resumes || t.Watchdog != nil {
		return false
	}

	// A failed repair is not rolled back, because that would bring back the drift, such as a key that someone has
	// planted.
	return (c.touchedAccess && !c.Repair) || errors.Is(failure, revert.ErrUnconfigured)
}

// Conclude implements drift.Supervisor. It records the result of a target's run for the history. If a command has
// failed halfway, Conclude adds the matching keel undo command to the error.
func (t *Transaction) Conclude(ctx context.Context, target drift.Target, err error) error {
	c := t.changes[target.ID()]
	if c != nil && c.outcome != nil {
		err = cmp.Or(err, c.outcome.err)
	}

	if err == nil && !t.Agent && !t.DryRun {
		t.succeeded = append(t.succeeded, target.ID())
	}

	if err != nil && !t.Agent {
		c = t.changeOf(target)
	}

	if c == nil || t.DryRun {
		return err
	}

	hasFailed := err != nil && !errors.As(err, new(*handler.RebootRequiredError))

	isStuck := hasFailed && c.packages.newSeries && c.isOnProbation() && t.Watchdog == nil && !c.isInterrupted
	if isStuck {
		t.isStuck = true
		err = fmt.Errorf("%w\n%s", err, t.seriesAdvice(c))
	}

	c.Error = report.OneLine(err)
	c.isUnchecked = c.isUnchecked || c.hasNewPackages()
	t.endProbation(context.WithoutCancel(ctx), c)

	switch {
	case err == nil:
		c.Result = history.Applied
		return nil
	case c.Result == history.RolledBack, c.Result == history.PartlyUndone:
		return err
	}

	c.Result = history.Failed

	isAutomatic := t.Agent || c.withChecks || t.Undoes != 0 || errors.As(err, new(*drift.Wait))
	if isAutomatic || isStuck || t.hasOnlyRestoredPackages(c) {
		return err
	}

	if hint := t.undoHint(c.Document); hint != "" {
		return fmt.Errorf("%w\n%s", err, hint)
	}

	return err
}

// hasOnlyRestoredPackages reports whether a document's one change was to packages, which are back at their versions.
func (t *Transaction) hasOnlyRestoredPackages(c *change) bool {
	if !c.packages.isRestored || c.RetryOf != 0 || t.writer == nil {
		return false
	}

	records, err := t.writer.Records()

	return err == nil && len(history.Effects(records)[c.Name]) == 1
}

// ErrorOf returns the error of a target's run without the advice to undo the change, which is wrong once the change is
// reverted. It must be called before Finish.
func (t *Transaction) ErrorOf(id string) string {
	if c := t.changes[id]; c != nil {
		return c.Error
	}

	return ""
}
