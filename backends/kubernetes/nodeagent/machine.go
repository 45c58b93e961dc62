package nodeagent

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"time"

	"github.com/tlspu/keel/backends/kubernetes/nodeagent/apiserver"
	"github.com/tlspu/keel/backends/kubernetes/nodeconfig"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/report"
)

// checkRoot checks at the start of a pass that the open machine is still the one at the
// root's path. Handlers use the path, so otherwise the agent would read one directory
// while they write to another. If the root was replaced, or this is unknown, everything
// becomes due.
func (a *agent) checkRoot(ctx context.Context) {
	replaced, err := a.machine.Tree.Replaced()
	if err == nil && replaced {
		err = a.reopen(ctx)
	}
	switch before := a.unreached; {
	case err != nil && nodeconfig.ErrorText(err) == nodeconfig.ErrorText(before), err == nil && before == nil && !replaced:
		return
	case err != nil:
		a.env.Log.Error("root cannot be opened; nothing is kept until it can", "root", a.env.Root, "err", err)
	case replaced:
		a.env.Log.Warn("another directory is at the root's path, or is mounted there; reconciling everything", "root", a.env.Root)
	default:
		a.env.Log.Info("root can be opened again; reconciling everything", "root", a.env.Root)
	}
	a.unreached = err
	a.collected = time.Time{} // facts of the old machine do not apply
	for id, e := range a.entries {
		e.early = true
		if e.config != nil {
			a.machine.Claims.Set(id, e.claimant())
		}
	}
	a.loop.Schedule.All(a.env.Now())
}

// reopen opens the machine at the root's path and closes the previous one.
func (a *agent) reopen(ctx context.Context) error {
	if err := mayChange(a.env, a.settings); err != nil {
		return err
	}
	before := a.machine
	if err := a.openMachine(ctx); err != nil {
		return err
	}
	_ = before.Tree.Close() // writes were synced
	return nil
}

// openMachine opens the machine at the root's path, with the claims that the last agent
// recorded there.
func (a *agent) openMachine(ctx context.Context) error {
	m, err := nodeconfig.OpenHost(a.env)
	if err != nil {
		return err
	}
	a.machine = m
	if err := m.RecallClaims(); err != nil {
		a.env.Log.Error("cannot read what NodeConfigs claimed; one that is invalid now may lose its files to another", "err", err)
	}
	a.recordClaims(ctx)
	return nil
}

// recordClaims records what the NodeConfigs claim, for the next agent and for commands.
func (a *agent) recordClaims(ctx context.Context) {
	if a.settings.DryRun || a.unreached != nil {
		return
	}
	if err := a.machine.RecordClaims(ctx); err != nil {
		a.env.Log.Error("cannot record what NodeConfigs claim; keel apply may purge their files", "err", err)
	}
}

// unreached returns the target of an entry while the root cannot be opened.
func unreached(id string, err error) drift.Planner {
	return drift.Refused(id, &report.ExitError{Code: report.ExitUnreadable, Err: fmt.Errorf("the machine is out of reach: %w", err)})
}

// collect collects facts if their interval has passed or the source has new ones, and
// reports whether anything changed. If it fails, the previous facts stay in use, and
// the error is logged once.
func (a *agent) collect(ctx context.Context) (changed bool) {
	now := a.env.Now()
	ready := a.facts != nil
	since := now.Sub(a.collected)
	if a.unreached != nil || ready && since >= 0 && since < a.settings.FactsInterval {
		return false
	}
	a.collected = now
	f, overruled, err := a.source.collectFacts(ctx, &a.machine.Tree.View)
	if ctx.Err() != nil {
		return false // the agent ends
	}
	if was, is := trouble(a.unknown), trouble(err); is != was && (ready || a.woken != nil) {
		if is != "" {
			a.env.Log.Error("collecting facts failed; using the previous facts where there are any", "err", report.OneLine(err))
		} else {
			a.env.Log.Info("facts can be collected again")
		}
	}
	a.unknown = err
	if err != nil {
		return false
	}
	a.metrics.FactsCollected(now)
	if ready && reflect.DeepEqual(f, *a.facts) {
		return false
	}
	nodeconfig.WarnOverridden(a.env.Log, overruled, a.settings.Facts)
	a.facts = &f
	return true
}

// trouble returns what is wrong with facts, or "". Facts that are still being read are
// fine, and read errors are logged elsewhere.
func trouble(err error) string {
	if errors.Is(err, apiserver.ErrPending) {
		return ""
	}
	return nodeconfig.ErrorText(err)
}
