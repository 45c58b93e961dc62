package transaction

import (
	"context"
	"fmt"
	"maps"
	"reflect"
	"slices"

	"github.com/tlspu/keel/core/accounts/session"
	"github.com/tlspu/keel/core/change/history"
	"github.com/tlspu/keel/core/change/regression"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/service/restart"
)

// This file carries a probation over to the next run, if this one is killed or ends before its restarts.

func (t *Transaction) pendingStore() *regression.Store {
	if t.pending == nil {
		t.pending = regression.Open(t.tree)
	}

	return t.pending
}

// savePending stores what worked before a document's changes. Call it after a change is in the history, and before the
// change is made. With a watchdog it stores nothing, because the watchdog rolls back a run that is killed.
func (t *Transaction) savePending(ctx context.Context, c *change) error {
	if t.Watchdog != nil || !t.findsRegressions() {
		return nil
	}

	p := regression.Pending{Document: c.Name, Changes: t.changesOf(c), Units: c.Running, Backends: map[string]regression.Backends{}}

	for _, check := range c.checks {
		p.Checks = append(p.Checks, check.Name)

		if check.isOfLogin {
			p.Caller = t.logins.Caller()
		}

		if before := t.backends[check.Name]; before != nil {
			p.Backends[check.Name] = before
		}
	}

	if c.hasNewPackages() {
		p.Checks = append(p.Checks, packagesCheck)
	}

	if before := t.guard.before; before != nil && t.guards(c) {
		for _, check := range syntaxChecks(t.env.Run, t.tree) {
			if before.worked[check.Name] {
				p.Checks = restart.Union(p.Checks, []string{check.Name})
			}
		}
	}

	isEmpty := len(p.Checks)+len(p.Units)+len(c.earlier) == 0
	if isEmpty || reflect.DeepEqual(c.stored, &p) {
		return nil
	}

	if err := t.pendingStore().Save(ctx, p); err != nil {
		return fmt.Errorf("record what works before the change: %w", err)
	}

	c.stored = &p

	return nil
}

// changesOf returns the numbers of the history entries with a document's changes on probation.
func (t *Transaction) changesOf(c *change) (numbers []int) {
	for _, v := range c.earlier {
		numbers = append(numbers, v.Number)
	}

	if c.touched {
		numbers = append(numbers, t.writer.Number)
	}

	return numbers
}

// resume continues the probation that an earlier run of the document has left. Those changes are on the host already,
// so only the stored record knows what worked before them.
func (t *Transaction) resume(c *change) error {
	if !c.isResumed && t.Watchdog == nil && t.findsRegressions() {
		if err := t.loadPending(c); err != nil {
			return fmt.Errorf("read what worked before an earlier change: %w", err)
		}
	}

	c.isResumed = true

	if len(c.earlier) > 0 {
		c.Running = restart.Union(c.Running, c.stored.Units)
	}

	return nil
}

func (t *Transaction) loadPending(c *change) error {
	p, err := t.pendingStore().Load(c.Name)
	if err != nil {
		return err
	}

	for _, number := range p.Changes {
		e, _ := t.store.Load(number) // an unreadable entry has no documents, and cannot be rolled back

		switch d := e.Document(c.Name); {
		case d == nil:
		case d.Result == history.Running: // another process will reach the verdict
			c.earlier = nil
			return nil
		case d.Result.Unfinished(): // and not undone, or rolled back by a watchdog
			c.earlier = append(c.earlier, history.Version{Document: d, Number: number})
		}
	}

	if p.Changes != nil {
		c.stored = &p
	}

	if len(c.earlier) == 0 {
		return nil
	}

	c.isUnchecked = true

	if slices.Contains(p.Checks, packagesCheck) {
		records, _ := t.recordsOf(attempts{earlier: c.earlier}) // after an error, use the readable records
		t.resumePackages(c, records)
	}

	maps.Copy(t.backends, p.Backends)

	for _, name := range p.Checks {
		if check, found := t.checkNamed(c, name, p.Caller); found {
			t.worked[name] = true
			c.checks = append(c.checks, check)
		}
	}

	return nil
}

func (t *Transaction) checkNamed(c *change, name string, caller session.Caller) (_ heldCheck, found bool) {
	var ofAccess []heldCheck

	for _, check := range syntaxChecks(t.env.Run, t.tree) {
		ofAccess = append(ofAccess, heldCheck{ProgramCheck: regression.ProgramCheck{Check: check}})
	}

	if caller.IsValid() && !t.Agent {
		ofAccess = append(ofAccess, t.loginChecks(caller)...)
	}

	if i := slices.IndexFunc(ofAccess, func(check heldCheck) bool { return check.Name == name }); i >= 0 {
		return ofAccess[i], t.guards(c)
	}

	if check := t.loopbackCheck(); check.Name == name {
		return check, true
	}

	check, found := t.programs().ForFile(name)
	if found && check.Name == regression.ProgramOf(name) && check.Name != name {
		return t.backendCheck(check)
	}

	return heldCheck{ProgramCheck: check}, found
}

// endProbation is called at the end of a document's run. It keeps the stored record only if the next run needs it.
// Errors are ignored: a record that stays only makes that run repeat the checks.
func (t *Transaction) endProbation(ctx context.Context, c *change) {
	lacksVerdict := c.isInterrupted || c.isUnchecked
	awaitsRestart := c.isHalfway && slices.ContainsFunc(c.allJournals, func(journal string) bool {
		_, err := t.tree.Lstat(journal)
		return !host.IsMissing(err)
	})

	c.isInterrupted = false
	c.isComplete = false
	c.isHalfway = false

	if lacksVerdict && c.isOnProbation() {
		return
	}

	switch {
	case c.stored == nil:
	case awaitsRestart && c.isOnProbation():
		// The tests have passed, and the units still run, so the next run can take a new baseline. But if its restart
		// fails, these changes may be the cause.
		_ = t.pendingStore().Save(ctx, regression.Pending{Document: c.Name, Changes: t.changesOf(c)})
	case c.outcome == nil && len(c.earlier) > 0 && !c.isOnProbation():
		// Only this run was rolled back, for a lockout. The earlier changes still have no verdict.
	default:
		_ = t.pendingStore().Remove(c.Name)
		c.stored = nil
	}

	c.isDecided = true
	c.checks = nil

	// A later document of the command needs a new baseline, because this one may have repaired a program.
	for name := range t.worked {
		if !t.isHeld(name) {
			delete(t.worked, name)
			delete(t.backends, name)
		}
	}
}
