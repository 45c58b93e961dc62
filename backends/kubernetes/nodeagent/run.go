package nodeagent

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/tlspu/keel/backends/kubernetes/nodeconfig"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/report"
	"github.com/tlspu/keel/core/restart"
)

// target returns the target of an entry when its run begins.
func (a *agent) target(id string, e *entry) drift.Target {
	a.running, e.notes, e.begun = id, nil, e.declared
	a.health.Heartbeat(a.env.Now(), runTimeout+endTime)
	switch {
	case a.unreached != nil:
		return unreached(id, a.unreached)
	case e.config == nil:
		return a.machine.OrphanTarget(strings.TrimPrefix(id, nodeconfig.OrphanPrefix))
	case e.of == nil:
		return a.machine.Target(id, e.config)
	}
	return a.machine.Target(id, a.resolved(e.of)) // the result is not kept in memory
}

// report logs the result of a run, counts it, and writes the status.
func (a *agent) report(ctx context.Context, res drift.Result) {
	e := a.entries[res.Target]
	if e == nil {
		if res.Err != nil && ctx.Err() == nil {
			a.env.Log.Error("pass ended early", "err", res.Err)
		}
		return
	}
	if e.begun.config == nil && e.config != nil {
		return // of a NodeConfig that was deleted during the run, and created again
	}
	latest := e.declared
	e.declared = e.begun // the result says nothing about a later edit
	defer func() { e.declared = latest }()
	now, took := a.env.Now(), res.Took
	a.queue = max(a.queue-1, 0)
	a.metrics.Queue(a.queue)
	was := before{e.pending, e.said}
	e.early, e.ranFor = false, e.scheduled
	e.cause = e.explain(res)
	if res.Err == nil && !a.settings.DryRun && !e.ranFor.excluded {
		e.inPlace = e.ranFor
	}
	e.pending = a.pending(ctx, res)
	res.Err = withInvalid(e.config, res.Err)
	a.log(e, res, took)
	a.emit(res.Target, e, was, res)
	a.count(res.Target, e, res, took, now)
	a.print(res)
	switch {
	case e.config != nil && a.reports != nil && !waits(res):
		a.reports.save(ctx, res.Target, e.config.UID, e.status(res, now))
	case e.config == nil && res.Err == nil && !a.settings.DryRun:
		a.settle(res.Target)
	}
}

// stopped records a run that a signal ended. It counts as neither done nor failed; the
// next agent completes it. A single pass prints how far it came.
func (a *agent) stopped(res drift.Result) {
	if slices.ContainsFunc(res.Steps, func(o drift.Outcome) bool { return !o.Skipped }) {
		a.print(res)
	}
}

// waits reports whether a run ended with a Wait.
func waits(res drift.Result) bool {
	wait := (*drift.Wait)(nil)
	return errors.As(res.Err, &wait)
}

// print records a result of a single pass and prints its line, like `keel apply`.
func (a *agent) print(res drift.Result) {
	if a.settings.Once {
		a.results.Add(res)
	}
}

// pending reports whether a restart is pending after a run. If the run did not observe
// it, the journal decides. An unreadable journal counts as pending.
func (a *agent) pending(ctx context.Context, res drift.Result) bool {
	if a.unreached != nil {
		return a.entries[res.Target].pending // as last known
	}
	if f, ok := res.Last().At(drift.Path{restart.Field}); ok {
		return f.Verdict != drift.Same
	}
	_, open, err := a.machine.Journal(nodeconfig.FileName(res.Target)).Load(ctx)
	return open || err != nil
}

// withInvalid returns the error of a run that applied the last valid content: the
// document's own error comes first.
func withInvalid(c *nodeconfig.Config, err error) error {
	if c == nil || c.Err == nil || c.Last == nil {
		return err
	}
	invalid := &report.ExitError{Code: report.ExitInvalid, Err: fmt.Errorf("%w; what it said before is kept", c.SourceErr())}
	return errors.Join(invalid, err)
}

// maxShown is the maximum length of an error that is logged and stored.
const maxShown = 4 << 10

// shown returns an error's text for the log and for comparison with the next one. It has
// no time of a Wait, which is a new one after each run.
func shown(err error) string {
	text := report.OneLine(err)
	if wait := (*drift.Wait)(nil); errors.As(err, &wait) {
		text = strings.Replace(text, wait.Error(), wait.Reason, 1)
	}
	return cut(text, maxShown)
}

// log logs the result of a run. It repeats an error only if it changed; the status has
// it anyway. A single pass prints lines instead.
func (a *agent) log(e *entry, res drift.Result, took time.Duration) {
	if a.settings.Once {
		return
	}
	handler := "none"
	if e.config != nil {
		handler = e.config.Handler
	}
	log := a.env.Log.With("target", res.Target, "handler", handler, "changed", res.Changed, "took", took)
	if e.cause != "" {
		log = log.With("cause", e.cause)
	}
	said := shown(res.Err)
	switch {
	case waits(res) && said != e.said:
		log.Info("run waits", "err", said)
	case res.Err != nil && said != e.said:
		log.Error("run failed", "err", said, "restart-pending", e.pending)
	case a.settings.DryRun && drift.Acts(steps(res)):
		log.Info("run would change the machine")
		for _, step := range steps(res) {
			log.Info("run would take a step", "step", step.Text)
		}
	case res.Changed:
		log.Info("run changed the machine")
	case res.Err == nil && e.said != "":
		log.Info("recovered")
	default:
		log.Debug("run done", "err", said)
	}
	e.said = said
}

// once makes one pass over everything and returns the exit code.
func (a *agent) once(ctx context.Context) error {
	if err := a.await(ctx); err != nil {
		return err
	}
	a.prepare(ctx).Pass(ctx)
	if ctx.Err() != nil {
		left := maps.Clone(a.entries)
		for _, r := range a.results.List {
			delete(left, r.Target)
		}
		for _, id := range slices.Sorted(maps.Keys(left)) {
			a.results.NotStarted(id)
		}
		return ctx.Err()
	}
	if a.blind != nil {
		return &report.ExitError{Code: report.ExitUnreadable, Err: a.blind}
	}
	unread, invalid := a.source.Errors()
	for _, err := range unread {
		a.results.Add(drift.Result{Err: &report.ExitError{Code: report.ExitUnreadable, Err: err}})
	}
	for _, err := range invalid {
		a.results.Add(drift.Result{Err: &report.ExitError{Code: report.ExitInvalid, Err: err}})
	}
	if failed := a.results.Count(report.Failed); failed > 0 {
		return &report.ExitError{Code: a.results.Code(), Err: fmt.Errorf("%d of %d runs failed", failed, len(a.results.List))}
	}
	return nil
}

func steps(res drift.Result) []drift.Step {
	var list []drift.Step
	for _, o := range res.Steps {
		list = append(list, o.Step)
	}
	return list
}
