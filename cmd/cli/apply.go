package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/tlspu/keel/cmd/cli/internal/output"
	"github.com/tlspu/keel/core/change/lastpass"
	"github.com/tlspu/keel/core/change/transaction"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
)

type applySettings struct {
	documentSettings
	hostSettings
	DryRun      bool          `flag:"dry-run" usage:"show the planned changes without making them"`
	LockTimeout time.Duration `flag:"lock-timeout" usage:"how long to wait for the host lock; 0 fails immediately"`
	Output      string        `flag:"output" short:"o" usage:"output format" enum:"text|json"`
	output.TextSettings
	transaction.Settings
	kindSettings map[string]any // settings of each kind, by name
}

func (a *app) applyCommand() *cobra.Command {
	kindSettings, structs := a.catalog().newKindSettings()
	s := &applySettings{
		hostSettings: localHost(),
		LockTimeout:  defaultLockTimeout,
		Output:       output.FormatText,
		kindSettings: kindSettings,
	}

	cmd := &cobra.Command{
		Use:   "apply -f FILE|DIR|- [flags]",
		Short: "Change a host to match the given documents",

		SuggestFor: []string{"plan", "create", "start"}, // "plan" corresponds to apply --dry-run
		Long: `Change a host to match the given documents.

Each document is reported as "changed", "unchanged" or "error". If one document
fails, Keel still applies the others. Applying the same documents again changes
nothing. To see the planned steps and text diffs without making any change, use
--dry-run.

Keel checks all Jails, Services, Secrets and Ingresses together, and stores none
of them until all have passed. With --wait, the waiting begins after all of them
are stored.

Keel protects this host against a bad change in several ways:

  - Each change is recorded in keel history, and keel undo reverts it.
  - A change that would leave no administrator able to log in is refused.
  - A NodeConfig with spec.rollout is rolled back if its health checks fail.
  - If you change sshd, SSH keys, sudo, a firewall or the network from an SSH
    terminal, Keel reverts the change unless you run keel confirm in time.

If a document is blocked, for example by the package manager's lock, Keel
retries it until it succeeds or times out. The other documents are not delayed.

On SIGINT, SIGTERM or SIGHUP, Keel finishes the current step and skips the rest.
A second signal ends Keel immediately. In both cases it is safe to run apply
again.`,
		Example: `  # As root, preview what the documents in /etc/keel/nodeconfigs would change
  keel apply -f /etc/keel/nodeconfigs --dry-run

  # As root, apply the file motd.yaml to a system mounted at /mnt/debian
  keel apply -f motd.yaml --root /mnt/debian -o json`,
		Args:                  noArgs,
		DisableFlagsInUseLine: true,
	}

	return a.withSettings(cmd, "apply", func(cmd *cobra.Command, _ []string) error {
		if err := s.requireFiles(); err != nil {
			return err
		}
		return a.apply(cmd.Context(), s)
	}, append([]any{s}, structs...)...)
}

// apply runs keel apply.
func (a *app) apply(ctx context.Context, s *applySettings) error {
	env, err := a.withHost(a.env(a.log()), "root", s.Root, s.ExecMode, s.DryRun)
	if err != nil {
		return err
	}

	docs, err := a.documents().read(ctx, s.Files)
	if err != nil {
		return err
	}

	return a.newApplyRun("keel apply", s, env).apply(ctx, docs)
}

// newApplyRun prepares a run, which the history lists under the given name.
func (a *app) newApplyRun(name string, s *applySettings, env plugin.Env) *applyRun {
	run := &applyRun{app: a, applySettings: s, name: name, env: env, results: report.Results{DryRun: s.DryRun}}
	if s.Output == output.FormatText {
		run.results.Out = a.out
	}

	run.env.LockTimeout = s.LockTimeout
	run.env.Note = run.warn
	run.env.Inform = run.inform

	return run
}

// apply processes the documents kind by kind. It either reconciles a document on this host, or sends the document to the
// agent or server that manages it.
func (run *applyRun) apply(ctx context.Context, docs []document) error {
	if err := run.checkBindings(docs); err != nil {
		return err
	}

	batches := run.catalog().batches(docs)
	env := run.env // without the transaction, which open adds

	run.env.ReadErr = readErrors(docs)
	if run.env.ReadErr != nil {
		run.noteRefusal(ctx)
	}

	if slices.ContainsFunc(batches, batch.changesHost) {
		if err := run.open(); err != nil {
			return err
		}

		defer func() { _ = run.tree.Close() }() // all writes are synced

		if !run.DryRun {
			run.obstaclesBefore = run.catalog().obstacles(ctx, env, checkBeforeTimeout)
		}
	}

	for _, input := range docs {
		if input.err != nil {
			run.results.Add(drift.Result{Target: input.doc.Source, Err: exitWith(input.code, input.err)})
		}
	}

	remote := map[string][]batch{} // by backend

	for _, b := range slices.DeleteFunc(slices.Clone(batches), batch.changesHost) {
		backend := run.catalog().backendOf(b.kind)
		remote[backend] = append(remote[backend], b)
	}

	for _, b := range batches {
		if b.changesHost() {
			run.batch(ctx, b)
			continue
		}

		// The documents of one backend may depend on each other across kinds. Send them all together when the loop
		// reaches the backend's first batch.
		backend := run.catalog().backendOf(b.kind)
		run.submit(ctx, remote[backend])
		delete(remote, backend)
	}

	run.recordPass(ctx, docs)

	return run.finish(ctx)
}

// recordPass saves the outcome of keel apply on the host, so that keel status can show it. It only
// does so if the user has applied a whole folder, because a single file may be just an experiment.
func (run *applyRun) recordPass(ctx context.Context, docs []document) {
	at := slices.IndexFunc(docs, func(d document) bool { return d.doc.Folder != "" })
	if at < 0 || run.tree == nil || run.DryRun {
		return
	}

	pass := lastpass.Record{Time: run.now(), Folder: docs[at].doc.Folder, Failed: map[string]string{}}

	for _, r := range run.results.List {
		isUnreadable := slices.ContainsFunc(docs, func(d document) bool { return d.err != nil && d.doc.Source == r.Target })

		switch {
		case isUnreadable:
			pass.Unreadable = append(pass.Unreadable, r.Target+": "+r.Error)
		case r.Result != report.Changed && r.Result != report.Unchanged:
			pass.Failed[r.Target] = cmp.Or(run.transaction.ErrorOf(r.Target), r.Error, "the command was interrupted")
		}
	}

	if err := lastpass.Save(context.WithoutCancel(ctx), run.tree, pass); err != nil {
		run.warn(pass.Folder, "keel status will not know the result of this command: "+err.Error())
	}
}

// applyRun holds the state of one apply invocation.
type applyRun struct {
	*app
	*applySettings
	name          string // of the command
	env           plugin.Env
	results       report.Results
	tree          *host.Tree               // nil if no document changes this host
	transaction   *transaction.Transaction // nil if tree is nil
	summary       transaction.Summary
	itemized      bool   // whether any applied kind sets plugin.Kind.Itemized
	currentTarget string // labels warnings printed while waiting for the lock

	obstaclesBefore []string // see warnOfNewObstacles
}

// changesHost reports whether keel apply carries out these documents itself, on the local host,
// instead of sending them to an agent or server.
func (b batch) changesHost() bool { return b.kind.Apply == nil }

// open prepares keel apply for changing the host. It requires root, except in a dry run, and begins the transaction
// that records the changes in the host's history.
func (run *applyRun) open() error {
	if err := run.env.RequireRoot("root"); err != nil && !run.DryRun {
		return err
	}

	tree, err := host.OpenTree(run.env.Root)
	if err != nil {
		return err
	}

	run.tree = tree.WithNotes(func(sentence string) { run.warn(run.currentTarget, sentence) })

	options, err := run.Options(&tree.View, run.name, run.DryRun)
	if err != nil {
		return errors.Join(err, tree.Close())
	}

	run.transaction = transaction.New(run.env, run.tree, options)
	run.env = run.transaction.Env(run.env)

	return nil
}

// batch applies all documents of one kind, such as NodeConfig, directly to the host.
func (run *applyRun) batch(ctx context.Context, b batch) {
	if ctx.Err() != nil {
		run.skip(b)
		return
	}

	run.env.Settings = run.kindSettings[b.kind.Name]

	if b.kind.ApplyTargets != nil {
		b.kind.Targets = b.kind.ApplyTargets
	}

	targets, err := b.buildTargets(ctx, run.env)

	if ctx.Err() != nil {
		run.skip(b)
		return
	}

	if err != nil {
		run.noteRefusal(ctx)

		for _, doc := range b.docs {
			run.results.Add(drift.Result{Target: doc.Source, Err: err})
		}
		return
	}

	run.itemized = run.itemized || b.kind.Itemized
	run.targets(report.WithProgress(ctx, run.err), targets, b.kind)
}

func (run *applyRun) noteRefusal(ctx context.Context) {
	if !run.DryRun {
		transaction.NoteRefusal(ctx, run.env.Root)
	}
}

// skip records all documents of one kind as not started.
func (run *applyRun) skip(b batch) {
	for _, doc := range b.docs {
		run.results.NotStarted(doc.Source)
	}
}

// A submission is a document that apply sends to an agent or server.
type submission struct {
	kind     plugin.Kind
	doc      plugin.Doc
	position int   // the document's index in the input
	invalid  error // if set, the document is not sent
}

// submissions validates the documents that are meant for an agent or server, and returns them in the order in which to
// send them.
func (run *applyRun) submissions(ctx context.Context, batches []batch) []submission {
	var all []submission

	for _, b := range batches {
		run.env.Settings = run.kindSettings[b.kind.Name]
		errs, err := b.validate(ctx, run.env)

		for i, doc := range b.docs {
			next := submission{kind: b.kind, doc: doc, position: b.indexes[i], invalid: err}
			if err == nil {
				next.invalid = errs[i]
			}

			all = append(all, next)
		}
	}

	slices.SortFunc(all, func(a, b submission) int {
		return cmp.Or(cmp.Compare(a.kind.Order, b.kind.Order), cmp.Compare(a.position, b.position))
	})

	return all
}

// submit sends the valid documents of the batches to the agent or server that manages them.
func (run *applyRun) submit(ctx context.Context, batches []batch) {
	env := run.env

	var kinds []plugin.Kind
	var docs []plugin.Doc

	for _, next := range run.submissions(ctx, batches) {
		switch {
		case ctx.Err() != nil:
			run.results.NotStarted(next.doc.Source)
		case next.invalid != nil:
			run.results.Add(drift.Result{Target: next.doc.Source, Err: next.invalid})
			env.ReadErr = errors.Join(env.ReadErr, next.invalid)
		default:
			kinds = append(kinds, next.kind)
			docs = append(docs, next.doc)
		}
	}

	if len(docs) > 0 {
		env.Settings = run.kindSettings[kinds[0].Name]
		kinds[0].Apply(ctx, env, docs, &run.results)
	}
}

// finish ends a run of keel apply: it completes the entry in the host's change history, and prints
// the results as JSON if that was requested. It returns an error that carries the exit code, or nil
// on success.
func (run *applyRun) finish(ctx context.Context) error {
	run.finishTransaction(ctx)
	run.warnOfNewObstacles(ctx)

	code := run.results.Code()
	if ctx.Err() != nil {
		code = output.ExitInterrupted
	}

	if run.results.Out == nil {
		if err := report.WriteJSON(run.out, run.document(code)); err != nil {
			return err
		}
	}

	if ctx.Err() != nil {
		return ctx.Err()
	}

	return silentExit(code)
}

// finishTransaction completes the history entry, and prints a summary. If the change needs keel confirm, the summary
// tells the user so.
func (run *applyRun) finishTransaction(ctx context.Context) {
	if run.transaction == nil {
		return
	}

	summary, err := run.transaction.Finish(ctx)
	if err != nil {
		run.results.Add(drift.Result{Err: err})
	}

	run.summary = summary

	text := summary.Recorded() + summary.Notice()
	if run.DryRun && run.itemized {
		count := run.results.Count
		text = fmt.Sprintf("dry run: %d to change, %d unchanged, %d failed\n",
			count(report.WouldChange), count(report.Unchanged), count(report.Failed))
	}

	if run.results.Out != nil && text != "" {
		_, _ = io.WriteString(run.out, text)
	}
}

// appliedDocument is the output of apply -o json.
type appliedDocument struct {
	Root    string          `json:"root"`
	DryRun  bool            `json:"dry_run"`
	Results []report.Result `json:"results"`
	Counts  struct {
		Changed    int `json:"changed"`
		Unchanged  int `json:"unchanged"`
		Would      int `json:"would_change"`
		Errors     int `json:"error"`
		NotStarted int `json:"not_started"`
	} `json:"counts"`
	transaction.Summary
	ExitCode int      `json:"exit_code"`
	Warnings []string `json:"warnings,omitempty"`
}

// document returns the JSON output, with the results in the order in which they were recorded.
func (run *applyRun) document(code int) appliedDocument {
	results := &run.results
	applied := appliedDocument{
		Root:     run.env.Root,
		DryRun:   results.DryRun,
		Results:  append([]report.Result{}, results.List...),
		Warnings: run.warnings.All(),
		ExitCode: code,
		Summary:  run.summary,
	}

	applied.Counts.Changed = results.Count(report.Changed)
	applied.Counts.Unchanged = results.Count(report.Unchanged)
	applied.Counts.Would = results.Count(report.WouldChange)
	applied.Counts.Errors = results.Count(report.Failed)
	applied.Counts.NotStarted = results.Count(report.NotStarted)

	return applied
}
