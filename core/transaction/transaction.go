// Package transaction is the one way in which Keel changes a host: plan, guard, change, check, record.
//
// A Transaction is the drift.Supervisor of the runs of a command or an agent, and the host.Recorder of their
// handlers. So it sees each plan before its first step, and each change before it is made.
package transaction

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/tlspu/keel/core/accounts/access"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/history"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
	"github.com/tlspu/keel/core/revert"
	"github.com/tlspu/keel/core/rollback"
	"github.com/tlspu/keel/core/systemd"
)

// lockoutPause is how long an agent does not repeat a change that it had to take back.
const lockoutPause = time.Hour

// Options configure a Transaction.
type Options struct {
	// Command is what the history and the host lock show, such as "keel apply".
	Command string
	// Agent is set for a command that keeps enforcing its documents.
	Agent  bool
	DryRun bool
	// Undoes is the number of the change that is being taken back, or 0.
	Undoes int
	// Watchdog, if set, is armed already, and takes back what fails.
	Watchdog *rollback.Watchdog

	AllowLockout bool
	// ConfirmWithin, unless it is 0, has all changes reverted if keel confirm does not follow in that time.
	ConfirmWithin time.Duration
	// SkipRollout applies a document without its trial.
	SkipRollout bool
}

// A Transaction makes one entry of the history, and after Finish another. It reads and writes nothing until a
// target has something to change. Use it on one goroutine.
type Transaction struct {
	Options

	env   plugin.Env
	tree  *host.Tree
	store *history.Store

	pass
	watchdogLog *host.UndoLog
	paused      map[string]pausedChange // by the name of the document
}

// pass is the state of a Transaction until Finish.
type pass struct {
	writer       *history.Writer
	guard        *guard
	confirmation *confirmation // nil until it is armed

	changes   map[string]*change // by the ID of the target
	documents []*history.Document
	current   *change // nil outside Supervise, and before Admit
	latest    map[string]history.Version
}

// A change is the part of one document in a Transaction.
type change struct {
	*history.Document

	// described has the recorders that know the document.
	described map[host.Recorder]bool
	// preserved has those of Keel's own files that the current part has recorded.
	preserved map[string]bool
	refusal   error
	onTrial   bool
	// touched is set after a change that is not to Keel's own files, and restarted once its units may have read it.
	touched   bool
	restarted bool
}

// A pausedChange had ended the administrators' access.
type pausedChange struct {
	digest string
	until  time.Time
	err    error
}

// New returns a Transaction on the host at env.Root, for which tree is open.
func New(env plugin.Env, tree *host.Tree, o Options) *Transaction {
	if env.Note == nil {
		env.Note = func(string, string) {}
	}

	t := &Transaction{Options: o, env: env, tree: tree, store: history.Open(tree), paused: map[string]pausedChange{}}
	t.watchWith(o.Watchdog)

	return t
}

func (t *Transaction) watchWith(w *rollback.Watchdog) {
	t.Watchdog = w
	t.watchdogLog = nil

	if w != nil {
		t.watchdogLog = w.Log()
	}
}

// Env returns the environment from which to build the targets.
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

// Live reports whether a root is that of a running host, and not an image.
func Live(env plugin.Env, files *host.View) bool { return path.Clean(env.Root) == "/" || Booted(files) }

func (t *Transaction) begin() {
	entry := history.Entry{
		Time:    t.env.Now(),
		User:    t.env.User,
		Command: t.Command,
		Live:    Live(t.env, &t.tree.View),
		Undoes:  t.Undoes,
	}

	t.pass = pass{writer: t.store.Write(entry), guard: newGuard(t.env, t.tree), changes: map[string]*change{}}
	t.writer.Independent = t.Agent

	if !t.DryRun {
		t.latest = t.store.Latest()
	}
}

// changeOf returns the change of a target, which it begins if need be.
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
		d.Trial = nil
	}

	d.Journals = slices.DeleteFunc(d.Journals, func(file string) bool {
		_, err := t.tree.Lstat(file)
		return !host.IsMissing(err) // its work is older than this change
	})

	if t.ConfirmWithin > 0 {
		d.Watchdog = rollback.Confirm
	} else if t.Watchdog != nil {
		d.Watchdog = t.Watchdog.Name()
	}

	c := &change{Document: d, described: map[host.Recorder]bool{}, preserved: map[string]bool{}}
	t.changes[target.ID()] = c
	t.documents = append(t.documents, d)

	return c
}

func (t *Transaction) guards(c *change) bool { return !t.AllowLockout && !c.AllowLockout }

// Admit implements drift.Supervisor. It refuses a plan that would end the administrators' access.
func (t *Transaction) Admit(ctx context.Context, target drift.Target, steps []drift.Step) error {
	c := t.changeOf(target)

	if p := t.paused[c.Name]; p.digest == c.Digest && t.env.Now().Before(p.until) && t.guards(c) {
		return p.err
	}

	if err := t.checkIdle(); err != nil {
		return err
	}

	err := t.guard.foresee(ctx, steps, t.DryRun)
	if err != nil && t.guards(c) {
		return t.withRemedy(err)
	}

	if err != nil {
		t.env.Note(target.ID(), err.Error())
	}

	if !t.DryRun {
		t.current = c
	}

	return nil
}

// checkIdle keeps a command from building on a change that may yet be taken back.
func (t *Transaction) checkIdle() error {
	switch {
	case t.Agent, t.DryRun, !Booted(&t.tree.View): // no watchdog runs in an image
		return nil
	case t.confirmation != nil:
		return t.confirmation.checkPending()
	case t.Watchdog != nil:
		return checkDecided(rollback.Open(t.tree, t.env, rollback.Confirm))
	default:
		return CheckIdle(t.env, t.tree)
	}
}

func (t *Transaction) withRemedy(lockout error) error {
	if t.Agent {
		return fmt.Errorf("%w; to go ahead, set spec.allowLockout", lockout)
	}

	return fmt.Errorf("%w; to go ahead, use --confirm-within or --allow-lockout", lockout)
}

// IsLockout reports whether the guard has refused a change.
func IsLockout(err error) bool { return errors.As(err, new(*access.LockoutError)) }

// Record implements host.Recorder.
func (t *Transaction) Record(ctx context.Context, change host.Change) error {
	c := t.current

	switch {
	case change.IsOwn() && (c == nil || c.preserved[change.Path()]):
		return nil
	case c == nil:
		return errors.New("the change is not part of a plan (a bug in Keel)")
	case change.IsOwn():
		c.preserved[change.Path()] = true
		change.Secret = false
	case t.guards(c):
		if err := t.guard.check(ctx, change); err != nil {
			c.refusal = err
			return err
		}
	}

	return t.record(ctx, change)
}

// record passes a change on to the history and to the watchdogs.
func (t *Transaction) record(ctx context.Context, change host.Change) (err error) {
	if t.ConfirmWithin > 0 && t.confirmation == nil {
		t.confirmation, err = armConfirmation(ctx, t.env, t.tree, t.ConfirmWithin)
		if err != nil {
			return err
		}
	}

	// Its owner and other programs add keys, whoever has written the file.
	if strings.HasPrefix(path.Base(change.Path()), "authorized_keys") && !change.Secret {
		change = change.AsShared()
	}

	c := t.current
	c.touched = c.touched || !change.IsOwn()
	change.Document = c.Name

	if change.Old != nil && change.Size > history.MaxBackup && !change.IsOwn() {
		t.env.Note(c.Name, fmt.Sprintf("%s is larger than %d MiB, so the history has no copy of it",
			change.Path(), history.MaxBackup>>20))
	}

	for _, log := range t.logs() {
		change.Source = nil
		if !c.described[log] {
			change.Source, _ = json.Marshal(c.Document) // it has only plain fields
		}

		if err := log.Record(ctx, change); err != nil {
			return err
		}

		c.described[log] = true
	}

	return nil
}

// A log is a history.Writer or a host.UndoLog.
type log interface {
	host.Recorder
	Seal(ctx context.Context) error
}

func (t *Transaction) logs() []log {
	logs := []log{t.writer}

	if t.watchdogLog != nil {
		logs = append(logs, t.watchdogLog)
	}

	if t.confirmation != nil {
		logs = append(logs, t.confirmation.log)
	}

	return logs
}

// Supervise implements drift.Supervisor. If part has ended the administrators' access in a way that could not be
// foreseen, such as by a command, it takes all changes of the document back.
func (t *Transaction) Supervise(ctx context.Context, target drift.Target, part func()) (reverted bool, err error) {
	t.current = t.changes[target.ID()]
	defer func() { t.current = nil }()

	if c := t.current; c != nil && len(c.Units.All()) > 0 {
		c.restarted = true

		if t.guards(c) {
			t.guard.remember(ctx)
		}
	}

	part()

	c := t.current
	if c == nil {
		return false, nil
	}

	ctx = context.WithoutCancel(ctx)
	before, lockout := t.guard.review(ctx, c.HidesOutput())

	if lockout != nil {
		err = before.recordDifferences(ctx, t.writer, host.RecorderFunc(t.record))
	}

	for _, log := range t.logs() {
		err = errors.Join(err, log.Seal(ctx))
	}

	lockout = cmp.Or(lockout, c.refusal)
	c.refusal = nil
	clear(c.preserved)

	if lockout == nil {
		return false, err
	}

	err = errors.Join(t.withRemedy(lockout), err)
	if t.Watchdog != nil {
		return false, err
	}

	reverted, err = t.rollBack(ctx, c, before.servers(), err)
	if t.Agent && c.touched {
		t.paused[c.Name] = pausedChange{digest: c.Digest, until: t.env.Now().Add(lockoutPause), err: err}
	}

	return reverted, err
}

// rollBack takes the changes of a document back in this process, and adds the outcome to their cause. active are
// the units that must run afterwards.
func (t *Transaction) rollBack(ctx context.Context, c *change, active []string, cause error) (complete bool, _ error) {
	records, err := t.writer.Records()
	records = slices.DeleteFunc(records, func(r *host.UndoRecord) bool { return r.Document != c.Name })

	var units *revert.Units
	if Booted(&t.tree.View) && c.touched {
		units = &revert.Units{Run: t.env.Run, Active: active, Verifier: verifier(c.HidesOutput())}

		if c.restarted || t.Undoes != 0 {
			units.Listed = c.Units
		}
	}

	options := revert.Options{
		Tree:            t.tree,
		Run:             t.env.Run,
		Mode:            revert.Rollback,
		Recorder:        t.writer,
		OnlyOverwritten: true,
		Sensitive:       c.HidesOutput(),
	}

	plan := revert.New(options, records)
	problems := append(plan.Apply(ctx, units), err, RemoveJournals(t.tree, c.Journals))
	t.guard.forget()

	if err := errors.Join(append(plan.Problems(), problems...)...); err != nil {
		c.Result = history.PartlyUndone
		return false, fmt.Errorf("rollback incomplete (%s) after: %w", report.OneLine(err), cause)
	}

	c.Result = history.RolledBack

	return true, fmt.Errorf("rolled back: %w", cause)
}

func verifier(sensitive bool) systemd.Verifier {
	return systemd.Verifier{Window: time.Second, Sensitive: func(string) bool { return sensitive }}
}

// RemoveJournals drops the unfinished work of a change that was taken back.
func RemoveJournals(tree *host.Tree, journals []string) (errs error) {
	for _, journal := range journals {
		if host.OwnPath(path.Clean(journal)) {
			_, err := tree.Own().Remove(journal)
			errs = errors.Join(errs, err)
		}
	}

	return errs
}

// Conclude implements drift.Supervisor. If a command's run has failed halfway, the error names the way back.
func (t *Transaction) Conclude(target drift.Target, err error) error {
	c := t.changes[target.ID()]
	if err != nil && !t.Agent {
		c = t.changeOf(target)
	}

	if c == nil || t.DryRun {
		return err
	}

	c.Error = report.OneLine(err)

	switch {
	case err == nil:
		c.Result = history.Applied
		return nil
	case c.Result == history.RolledBack, c.Result == history.PartlyUndone:
		return err
	}

	c.Result = history.Failed

	isAutomatic := t.Agent || c.onTrial || t.Undoes != 0 || errors.As(err, new(*drift.Wait))
	if isAutomatic {
		return err
	}

	if hint := t.undoHint(c.Document); hint != "" {
		return fmt.Errorf("%w; %s", err, hint)
	}

	return err
}

// UndoHint names the command that takes back the changes so far, with those of an attempt that they continue.
// It is empty if there is nothing to take back.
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
	return "to take back what was changed, run " + UndoCommand(env, number)
}

func (t *Transaction) undoHint(documents ...*history.Document) string {
	isReversible := func(r *host.UndoRecord) bool { return r.Irreversible == "" && !r.Done }

	for _, d := range documents {
		for _, number := range []int{d.RetryOf, t.writer.Number} {
			records, _ := t.store.Records(number) // as many as are readable

			if d.Result.InEffect() && slices.ContainsFunc(history.Effects(records)[d.Name], isReversible) {
				return undoHintFor(t.env, cmp.Or(d.RetryOf, number))
			}
		}
	}

	return ""
}

// UndoCommand returns the command line that takes a change back.
func UndoCommand(env plugin.Env, number int) string {
	argv := []string{"keel", "undo", strconv.Itoa(number)}
	if path.Clean(env.Root) != "/" {
		argv = append(argv, "--root", env.Root)
	}

	return command.Cmd{Argv: argv}.String()
}

// A Summary is the outcome of a Transaction.
type Summary struct {
	// Number is that of the change in the history, or 0 if nothing was changed.
	Number int `json:"change,omitempty"`
	// ConfirmWithin is set if the change is reverted without keel confirm, as in "5m0s".
	ConfirmWithin string `json:"confirm_within,omitempty"`
}

// Notice returns the lines that ask for a confirmation, or "".
func (s Summary) Notice() string {
	if s.ConfirmWithin == "" {
		return ""
	}

	return "not confirmed: these changes are reverted in " + s.ConfirmWithin + ", or at the next boot.\n" +
		"To keep them, run keel confirm in a new SSH connection or on the console.\n"
}

// Finish completes the entry in the history, and starts the time to confirm it. It does so even if ctx is done.
func (t *Transaction) Finish(ctx context.Context) (s Summary, err error) {
	finished := t.pass
	t.pass = pass{}

	if finished.writer == nil {
		return s, nil
	}

	ctx = context.WithoutCancel(ctx)

	for _, d := range finished.documents {
		d.Result = cmp.Or(d.Result, history.Interrupted)
	}

	err = finished.writer.Close(ctx, finished.documents...)
	if err != nil {
		err = fmt.Errorf("update the history: %w", err)
	}

	s.Number = finished.writer.Number

	if finished.confirmation == nil {
		return s, err
	}

	inEffect := slices.ContainsFunc(finished.writer.Documents, func(d *history.Document) bool { return d.Result.InEffect() })
	if !inEffect && err == nil {
		return s, finished.confirmation.cancel(ctx)
	}

	s.ConfirmWithin = t.ConfirmWithin.String()

	return s, errors.Join(err, finished.confirmation.start(ctx))
}

// FinishPass is Finish for an agent, which logs the outcome.
func (t *Transaction) FinishPass(ctx context.Context) {
	summary, err := t.Finish(ctx)

	if err != nil {
		t.env.Log.Error("failed to complete the history", "err", err)
	} else if summary.Number != 0 {
		t.env.Log.Info("change recorded", "undo", UndoCommand(t.env, summary.Number))
	}
}
