// Package transaction wraps every change that Keel makes to a host. It refuses changes that would lock the
// administrators out, records the others in the history, and rolls back those that break something that worked before.
// It also arranges a rollback if health checks fail or a required confirmation does not arrive.
//
// Commands such as keel apply and keel undo, and the node agent, create a Transaction from Options, run their targets,
// and call Finish to get a Summary. The Transaction is the drift.Supervisor of those runs and the host.Recorder of
// their handlers, so it sees each plan before its first step, and each change before it is made.
package transaction

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/tlspu/keel/core/accounts/session"
	"github.com/tlspu/keel/core/change/history"
	"github.com/tlspu/keel/core/change/login"
	"github.com/tlspu/keel/core/change/netstate"
	"github.com/tlspu/keel/core/change/regression"
	"github.com/tlspu/keel/core/change/revert"
	"github.com/tlspu/keel/core/change/watchdog"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/plugin"
)

// Options configure a Transaction.
type Options struct {
	// Command is the name shown in the history and for the holder of the host lock, such as "keel apply".
	Command string
	// Agent is set for a long-running process that keeps enforcing its documents, such as the node agent.
	Agent  bool
	DryRun bool
	// Undoes is the number of the change that is being undone, or 0.
	Undoes int
	// Watchdog, if set, is a watchdog that the caller has already armed. The transaction records all changes in its
	// log, and leaves any rollback to it.
	Watchdog *watchdog.Watchdog

	// AllowLockout makes the guard warn about a lockout instead of refusing it. If OnlyUntilReverted is set too, the
	// guard still refuses a lockout that a watchdog could not roll back, such as the removal of a package.
	AllowLockout      bool
	OnlyUntilReverted bool
	// ConfirmWithin, unless it is 0, is the time within which keel confirm must run. Otherwise all changes are
	// reverted.
	ConfirmWithin time.Duration
	// ConfirmAtTerminal sets ConfirmWithin to a default if a person at an SSH terminal changes sshd, a firewall, the
	// network, SSH keys or the rules of sudo.
	ConfirmAtTerminal bool
	// SkipRollout applies a document without its health checks, the programs' own tests and the rollback after a crash.
	SkipRollout bool
}

// A Transaction guards the changes of one command, or one pass of an agent, and records them as one history entry.
// After Finish it can be reused for the next entry. It reads and writes nothing until a target has something to change.
// It is not safe for concurrent use.
type Transaction struct {
	Options

	env   plugin.Env
	tree  *host.Tree
	store *history.Store

	atRemoteTerminal func() bool
	caller           func() session.Caller

	pass
	watchdogLog *host.UndoLog
	paused      *pauses // nil until it is loaded
}

// pass holds the state that a Transaction collects for one history entry. Finish resets it.
type pass struct {
	writer       *history.Writer
	guard        *guard
	confirmation *confirmation      // nil until it is armed
	checkpoint   *revert.Checkpoint // the checkpoint that is stored with the watchdogs
	kernel       *netstate.Snapshot // from before the first change to the firewall or the network, or nil

	changes   map[string]*change // by the ID of the target
	documents []*history.Document
	current   *change // nil outside Supervise, and before Admit
	latest    map[string]history.Version
	succeeded []string // the documents whose run succeeded, even without a change
	isStuck   bool     // a change of a package's series has failed, and stays

	failingChecks map[string][]string // by the name of the document; see NoteFailingChecks

	// worked holds the results of the programs' tests from before the changes that await a verdict. passes holds the
	// tests that have passed since the last change, so that many documents share one run of a test.
	worked regression.Baseline
	passes map[string]bool
	// backends holds those of each proxy from the same time, by the name of its check.
	backends map[string]regression.Backends
	pending  *regression.Store // see pendingStore
	logins   *login.Tester     // see testLogins
}

// A change holds the state of one document within a Transaction.
type change struct {
	*history.Document

	// described is the set of logs that already contain the description of the document.
	described map[host.Recorder]bool
	// preserved is the set of Keel's own files that were already recorded during the current call of Supervise.
	preserved  map[string]bool
	refusal    error
	withChecks bool
	// touched is set after a change to anything but Keel's own files. restarted is set once the document's units may
	// have been restarted, and so may have read the changed files.
	touched   bool
	restarted bool
	// touchedAccess is set after a change to sshd, a firewall, the network, SSH keys or the rules of sudo.
	touchedAccess bool
	// active holds all units that were up before the change. It is empty if the change cannot affect any unit.
	active []string
	// kernel is the snapshot from before this document's changes. It is nil unless they may affect the firewall or the
	// network.
	kernel *netstate.Snapshot
	// firewall is like kernel, but is also taken before a script, and restored only after a lockout of the caller.
	firewall *netstate.Snapshot
	// access is the guard's baseline from before this document's changes. It is nil unless they may affect logins.
	access *baseline

	probation
}

// New returns a Transaction for the host at env.Root. The tree must be open on that root.
func New(env plugin.Env, tree *host.Tree, o Options) *Transaction {
	if env.Note == nil {
		env.Note = func(string, string) {}
	}

	t := &Transaction{Options: o, env: env, tree: tree, store: history.Open(tree)}
	t.atRemoteTerminal = sync.OnceValue(t.isRemoteTerminal)
	t.caller = sync.OnceValue(t.findCaller)
	t.watchWith(o.Watchdog)

	return t
}

func (t *Transaction) watchWith(w *watchdog.Watchdog) {
	t.Watchdog = w
	t.watchdogLog = nil

	if w != nil {
		t.watchdogLog = w.Log()
	}
}

// Env returns a copy of env that makes handlers record their changes in this transaction. Use the
// copy to create the targets that the transaction will apply.
func (t *Transaction) Env(env plugin.Env) plugin.Env {
	env.Recorder = t
	env.AllowLockout = t.AllowLockout

	return env
}

// Lock takes the host lock.
func (t *Transaction) Lock(ctx context.Context) (unlock func(), err error) {
	return t.env.Lock(ctx, t.tree, t.Command)
}

// Booted reports whether systemd runs on a host.
func Booted(files *host.View) bool {
	_, err := files.Stat("/run/systemd/system")
	return err == nil
}

// Live reports whether a root directory belongs to a running host, and not an image.
func Live(env plugin.Env, files *host.View) bool { return path.Clean(env.Root) == "/" || Booted(files) }

func (t *Transaction) begin() {
	entry := history.Entry{
		Time:    t.env.Now(),
		User:    t.env.User,
		Command: t.Command,
		Agent:   t.Agent,
		Live:    Live(t.env, &t.tree.View),
		Undoes:  t.Undoes,
	}

	t.writer = t.store.Write(entry)
	t.guard = newGuard(t.env, t.tree)
	t.changes = map[string]*change{}
	t.worked = regression.Baseline{}
	t.passes = map[string]bool{}
	t.backends = map[string]regression.Backends{}

	if !t.DryRun {
		t.latest = t.store.Latest()
	}
}

// changeOf returns the state that the transaction keeps for a target's document, and creates it on first use. The first
// call for any target also prepares the new history entry.
func (t *Transaction) changeOf(target drift.Target) *change {
	if t.writer == nil {
		t.begin()
	}

	if c := t.changes[target.ID()]; c != nil {
		return c
	}

	d := DocumentOf(target)
	d.Follow(t.latest[d.Name].Document, t.latest[d.Name].Number)

	if t.SkipRollout {
		d.HealthChecks = nil
	}

	journals := slices.Clone(d.Journals)

	d.Journals = slices.DeleteFunc(d.Journals, func(file string) bool {
		_, err := t.tree.Lstat(file)
		return !host.IsMissing(err) // the journal holds work from before this change, so a rollback must keep it
	})

	if t.ConfirmWithin > 0 {
		d.Watchdog = watchdog.Confirm
	} else if t.Watchdog != nil {
		d.Watchdog = t.Watchdog.Name()
	}

	c := &change{Document: d, described: map[host.Recorder]bool{}, preserved: map[string]bool{}}
	c.allJournals = journals
	t.changes[target.ID()] = c
	t.documents = append(t.documents, d)

	return c
}

func (t *Transaction) guards(c *change) bool { return !t.AllowLockout && !c.AllowLockout }

// UndoHint returns a sentence that tells the user which keel undo command reverts this transaction,
// or "" if there is nothing to undo. For a retry, the command also reverts the first attempt.
func (t *Transaction) UndoHint() string {
	if t.writer == nil || t.DryRun {
		return ""
	}

	for _, d := range t.documents {
		if d.RetryOf != 0 {
			return undoHintFor(t.env, d.RetryOf)
		}
	}

	return t.undoHint(t.documents...)
}

func undoHintFor(env plugin.Env, number int) string {
	return "to undo what was changed, run " + UndoCommand(env, number)
}

func (t *Transaction) undoHint(documents ...*history.Document) string {
	isReversible := func(r *host.UndoRecord) bool { return r.Irreversible == "" && !r.Done }

	for _, d := range documents {
		for _, number := range []int{d.RetryOf, t.writer.Number} {
			records, _ := t.store.Records(number) // after an error, use the readable records

			if d.Result.InEffect() && slices.ContainsFunc(history.Effects(records)[d.Name], isReversible) {
				return undoHintFor(t.env, cmp.Or(d.RetryOf, number))
			}
		}
	}

	return ""
}

// UndoCommand returns the command line that reverts a change.
func UndoCommand(env plugin.Env, number int) string {
	argv := []string{"keel", "undo", strconv.Itoa(number)}
	if path.Clean(env.Root) != "/" {
		argv = append(argv, "--root", env.Root)
	}

	return command.Cmd{Argv: argv}.String()
}

// A Summary is the outcome of a Transaction: the number of its history entry, and the time left to confirm it.
type Summary struct {
	// Number is the number of the change in the history, or 0 if nothing was changed.
	Number int `json:"change,omitempty"`
	// ConfirmWithin is the time after which the change is reverted unless keel confirm runs, as in "5m0s". It is empty
	// if no confirmation is required.
	ConfirmWithin string `json:"confirm_within,omitempty"`
	// Irreversible names the steps that cannot be reverted if the confirmation does not arrive.
	Irreversible string `json:"irreversible,omitempty"`
	// IsDamaged is set if a change has broken the host, and was not rolled back completely.
	IsDamaged bool `json:"-"`
}

// Recorded returns the output line with the number of the change, or "" if nothing was changed.
func (s Summary) Recorded() string {
	if s.Number == 0 {
		return ""
	}

	return fmt.Sprintf("recorded as change %d\n", s.Number)
}

// Notice returns the output lines that ask the user to run keel confirm, or "" if no confirmation is required.
func (s Summary) Notice() string {
	if s.ConfirmWithin == "" {
		return ""
	}

	exception := ""
	if s.Irreversible != "" {
		exception = ", except for " + s.Irreversible
	}

	return "not confirmed: these changes are reverted in " + s.ConfirmWithin + ", or at the next boot" + exception + ".\n" +
		"To keep them, run keel confirm in a new SSH connection or on the console.\n"
}

// Finish completes the entry in the history. If the change requires keel confirm, the time allowed for that starts now.
// Finish does its work even if ctx is done.
func (t *Transaction) Finish(ctx context.Context) (s Summary, err error) {
	finished := t.pass
	t.pass = pass{}

	ctx = context.WithoutCancel(ctx)

	if len(finished.succeeded) > 0 {
		// Ignore the error: at worst, keel status keeps reporting a failure that is resolved.
		defer func() { _ = t.store.Resolve(ctx, finished.succeeded) }()
	}

	if finished.writer == nil {
		_ = t.store.NoteUnchanged(ctx, finished.succeeded) // if the history is unusable, keel undo fails anyway
		return s, nil
	}

	for _, d := range finished.documents {
		d.Result = cmp.Or(d.Result, history.Interrupted)
		s.IsDamaged = s.IsDamaged || d.Result == history.PartlyUndone || finished.isStuck
	}

	err = finished.writer.Close(ctx, finished.documents...)
	if err != nil {
		err = fmt.Errorf("update the history: %w", err)
	}

	s.Number = finished.writer.Number
	if s.Number == 0 && !t.Agent && !t.DryRun {
		_ = t.store.NoteUnchanged(ctx, finished.succeeded)
		t.noteAttempt(ctx, finished.documents)
	}

	if finished.confirmation == nil {
		return s, err
	}

	inEffect := slices.ContainsFunc(finished.writer.Documents, func(d *history.Document) bool { return d.Result.InEffect() })
	if !inEffect && err == nil {
		return s, finished.confirmation.cancel(ctx)
	}

	s.ConfirmWithin = t.ConfirmWithin.String()
	s.Irreversible = irreversibleIn(finished.writer)

	if finished.kernel != nil {
		finished.kernel.Seal(ctx, t.env.Run)
		err = errors.Join(err, finished.confirmation.watchdog.SetKernel(ctx, finished.kernel))
	}

	return s, errors.Join(err, finished.confirmation.start(ctx))
}

func irreversibleIn(entry *history.Writer) string {
	var names []string

	records, _ := entry.Records() // after an error, use the readable records
	for _, r := range records {
		if r.Lasting() != "" && !r.InSnapshot {
			names = append(names, r.Lasting())
		}
	}

	return handler.Listed(names)
}

// noteAttempt records that an undo or a failed command ran without creating a history entry. A following keel undo then
// does not revert the previous command's change by mistake.
func (t *Transaction) noteAttempt(ctx context.Context, documents []*history.Document) {
	at := slices.IndexFunc(documents, func(d *history.Document) bool { return d.Result != history.Applied || t.Undoes != 0 })
	if at >= 0 {
		// Ignore the error: if the history is unusable, keel undo fails anyway.
		_ = t.store.NoteAttempt(ctx, cmp.Or(t.Undoes, documents[at].RetryOf))
	}
}

// NoteRefusal records that a command failed without changing anything, in the history of the host at the given root.
// Call it if a command fails before it has a target to run, for example because a document is invalid. A following keel
// undo then does not revert the previous command's change by mistake.
func NoteRefusal(ctx context.Context, root string) {
	if tree, err := host.OpenTree(root); err == nil {
		_ = history.Open(tree).NoteAttempt(ctx, 0) // a user who cannot write the history cannot undo either
		_ = tree.Close()                           // all writes are synced
	}
}

// FinishPass calls Finish at the end of an agent's pass, and logs the outcome instead of returning it.
func (t *Transaction) FinishPass(ctx context.Context) {
	summary, err := t.Finish(ctx)

	if err != nil {
		t.env.Log.Error("failed to complete the history", "err", err)
	} else if summary.Number != 0 {
		t.env.Log.Info("change recorded", "undo", UndoCommand(t.env, summary.Number))
	}
}
