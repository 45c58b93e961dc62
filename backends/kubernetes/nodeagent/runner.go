package nodeagent

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"time"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/kubernetes/nodeagent/update"
	"github.com/tlspu/keel/backends/nodeconfig"
	"github.com/tlspu/keel/backends/nodeconfig/arrivals"
	"github.com/tlspu/keel/core/change/transaction"
	"github.com/tlspu/keel/core/change/watchdog"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
	"github.com/tlspu/keel/core/service/restart"
	"github.com/tlspu/keel/core/statefile"
)

// runner connects the agent's loop to the host. It keeps the host's root directory open, builds the
// drift.Target that applies each NodeConfig, and collects the result for reporting.
type runner struct {
	env        plugin.Env
	source     string
	dryRun     bool
	window     time.Duration
	commitSpan time.Duration
	interrupt  func() error // see systemd.Verifier

	host    *nodeconfig.Applier
	changes *changeLog
	// transaction records the changes of each pass as one entry in the host's history.
	transaction *transaction.Transaction
	current     string              // the target that was started last
	rootErr     error               // set while the host root cannot be opened
	active      map[string]*outcome // runs in progress; several may be waiting for their restarts
	pending     map[string]bool     // targets whose last run left a restart pending
}

func newRunner(env plugin.Env, s settings) *runner {
	r := &runner{
		env:     env,
		source:  s.sourceName(),
		dryRun:  s.DryRun,
		window:  s.StabilityWindow,
		active:  map[string]*outcome{},
		pending: map[string]bool{},
	}

	if !s.Once {
		r.commitSpan = commitSpan
	}

	r.env.Note = r.note
	r.env.ReadOnly = s.DryRun

	return r
}

func (r *runner) checkPrivileges() error {
	if r.dryRun {
		return nil
	}
	return r.env.RequireRoot("host-root")
}

// openHost opens the host root, replacing the previous one, and loads the stored claims, which say which NodeConfig
// owns which object.
func (r *runner) openHost(ctx context.Context) error {
	if err := r.checkPrivileges(); err != nil {
		return err
	}

	h, err := nodeconfig.OpenApplier(r.env)
	if err != nil {
		return err
	}

	if err := r.loadState(h); err != nil {
		return errors.Join(err, h.Tree.Close())
	}

	r.closeHost(ctx)

	options := transaction.Options{Command: watchdog.AgentLockHolder, Agent: true, DryRun: r.dryRun}
	r.transaction = transaction.New(r.env, h.Tree, options)

	h = h.Recording(r.transaction)
	r.host = h
	h.Source = r.source
	h.Arrivals = arrivals.Open(h.Tree, r.source)
	h.Arrivals.Slack = r.commitSpan
	h.Verifier.Window = r.window
	h.Verifier.Interrupt = r.interrupt

	if !r.dryRun {
		r.changes.open(h.Tree)
	}

	r.saveClaims(ctx)
	return nil
}

// loadState loads the claims that are stored on a host. It fails if a later release of Keel has stored claims or
// revisions in a format that this release cannot read. Without that state, the agent could purge files that are in use,
// or update the node without a slot.
func (r *runner) loadState(a *nodeconfig.Applier) error {
	err := a.Claims.Load()
	if statefile.IsNewer(err) {
		return err
	}
	if err != nil {
		r.env.Log.Error("failed to load claims; an invalid NodeConfig may lose its files to another", "err", err)
	}

	return watchdog.CheckFormats(a.Tree)
}

func (r *runner) closeHost(ctx context.Context) {
	if r.host != nil {
		r.transaction.FinishPass(ctx)
		_ = r.host.Tree.Close() // all writes have been synced
	}
}

// checkRoot reopens the host if another directory has appeared at the root path, and reports whether the root or its
// availability changed. External commands find the root by its path, so without reopening, the agent would observe one
// directory while the commands modify another.
func (r *runner) checkRoot(ctx context.Context) (changed bool) {
	replaced, err := r.host.Tree.Replaced()
	if err == nil && replaced {
		err = r.openHost(ctx)
	}

	switch {
	case err == nil && replaced:
		r.env.Log.Warn("host root was replaced or remounted; reconciling everything", "root", r.env.Root)
	case nodeconfig.ErrorText(err) == nodeconfig.ErrorText(r.rootErr):
		return false
	case err != nil:
		r.env.Log.Error("failed to open host root; reconciliation is paused", "root", r.env.Root, "err", err)
	default:
		r.env.Log.Info("host root is available again; reconciling everything", "root", r.env.Root)
	}

	r.rootErr = err
	return true
}

// beginPass is called before the agent runs the NodeConfigs that are due. It drops what was cached
// about the host, and saves to disk which NodeConfig manages which files and packages.
func (r *runner) beginPass(ctx context.Context) {
	r.host.BeginPass()
	r.saveClaims(ctx)
}

func (r *runner) saveClaims(ctx context.Context) {
	if r.dryRun || r.rootErr != nil {
		return
	}

	if err := r.host.Claims.Save(ctx, r.host.Tree); err != nil {
		r.env.Log.Error("failed to save claims; keel apply may purge files that this agent manages", "err", err)
	}
}

// lock acquires the host lock for one run.
func (r *runner) lock(ctx context.Context) (func(), error) {
	tree := r.host.Tree.WithNotes(func(note string) {
		r.env.Log.Warn("warning while locking the host", "note", note)
	})

	return r.env.Lock(ctx, tree, watchdog.AgentLockHolder)
}

// note logs a warning from a run and attaches it to the outcome.
func (r *runner) note(id, note string) {
	if o := r.active[id]; o != nil {
		o.notes = append(o.notes, note)
	}

	r.env.Log.Warn("run produced a warning", "target", id, "note", note)
}

// start registers a new run of the NodeConfig e, and returns the drift.Target that applies the
// revision that s selects. The run's result refers to e even if the NodeConfig is edited meanwhile.
func (r *runner) start(id string, e entry, s update.Selection) drift.Target {
	r.current = id
	r.active[id] = &outcome{entry: e, selection: s}

	switch {
	case r.rootErr != nil:
		return drift.Refused(id, &report.ExitError{
			Code: report.ExitUnreadable,
			Err:  fmt.Errorf("host root is unavailable: %w", r.rootErr),
		})
	case s.Enforce == nil && s.Outdated != nil:
		return drift.Refused(id, s.Outdated)
	case s.Enforce == nil:
		return r.host.OrphanTarget(strings.TrimPrefix(id, nodeconfig.OrphanPrefix))
	}

	return r.host.Target(id, s.Enforce)
}

// beforeStep notes on the host that a step is about to change something, so that the change is reported even if the
// agent is killed. Deferred steps, such as service restarts, need no note: they follow a change that is already noted,
// and the next agent finds them in the stored list of pending restarts.
func (r *runner) beforeStep(ctx context.Context, _ int, step drift.Step, done *drift.Outcome) error {
	o := r.active[r.current]
	if done == nil && !step.Deferred && o != nil && o.document != nil {
		r.changes.mark(ctx, r.current, o.revision(), r.env.Now())
	}

	return nil
}

// finish returns the outcome of a run, or false if its NodeConfig was deleted meanwhile.
func (r *runner) finish(ctx context.Context, res drift.Result) (outcome, bool) {
	id := res.Target
	o := r.active[id]
	if o == nil {
		return outcome{}, false
	}

	delete(r.active, id)

	if r.rootErr == nil {
		r.pending[id] = r.restartPending(ctx, res)
	}

	o.Result = res
	o.finished = r.env.Now()
	o.restartPending = r.pending[id]
	o.conflict = r.host.Claims.Conflict(id)
	o.restarts = r.host.Restarted
	r.host.Restarted = 0
	o.mergeSelection()

	o.converged = o.Err == nil && !r.dryRun && !o.excluded()
	if o.document != nil {
		o.resumed = r.changes.finish(*o)
	}

	o.Changed = o.Changed || o.resumed

	c := o.document
	if c != nil && c.Err != nil && c.Last != nil {
		invalidEdit := report.Invalid(fmt.Errorf("%w; using the last valid version", c.SourceErr()))
		o.Err = errors.Join(invalidEdit, o.Err)
	}

	return *o, true
}

func (r *runner) forget(id string) {
	delete(r.active, id)
	delete(r.pending, id)
	r.changes.remove(id)
}

// restartPending reports whether a restart is still pending after a run. It uses the run's last observation if that
// covers restarts, and otherwise reads the restart journal. An unreadable journal counts as pending.
func (r *runner) restartPending(ctx context.Context, res drift.Result) bool {
	if f, ok := res.Last().At(drift.Path{restart.Field}); ok {
		return f.Verdict != drift.Same
	}

	_, open, err := r.host.Journal(nodeconfig.FileName(res.Target)).Load(ctx)
	return open || err != nil
}

// journals returns the names of the files on the host that list pending service restarts.
func (r *runner) journals() []string {
	if r.rootErr != nil {
		return nil
	}

	files, err := r.host.Tree.List(nodeconfig.JournalDir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		r.env.Log.Error("failed to list restart journals; restarts of deleted NodeConfigs remain pending", "err", err)
	}

	return slices.DeleteFunc(files, func(file string) bool {
		ofKataAgent := strings.HasPrefix(file, v1alpha1.KataRolloutPrefix)
		return ofKataAgent || !strings.HasSuffix(file, nodeconfig.Suffix)
	})
}

// changeCommitted reports whether an earlier run finished changing the host, but has not finished
// restarting the affected services. journal names the file in which that run saved its progress.
func (r *runner) changeCommitted(ctx context.Context, journal string) bool {
	record, open, err := r.host.Journal(journal).Load(ctx)
	return err == nil && open && record.Phase == restart.Restarting
}
