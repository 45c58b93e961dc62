// Package rollback undoes an update of a host unless the node agent confirms it in time.
//
// The agent begins a Transaction, which installs a copy of the binary as keel-rollback.service.
// That watchdog needs no pod, kubelet or network. The two processes share these files, in one
// directory per NodeConfig:
//
//	pending     the Update; one rename to committed or aborted decides the outcome
//	undo/       the host.UndoLog, which stays until the next update
//	cause       why the update was aborted
//	result      the Result of the rollback
//	reboot-*    the progress of a reboot
//
// The agent's heartbeat is in /run, so its absence reveals a boot.
//
// keel spec apply has one more transaction, with a directory and a watchdog of its own. See OpenSpec.
package rollback

import (
	"cmp"
	"context"
	"errors"
	"path"
	"time"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/rcd"
	"github.com/tlspu/keel/core/restart"
	"github.com/tlspu/keel/core/statefile"
	"github.com/tlspu/keel/core/systemd"
)

// Dir holds a directory for each NodeConfig that has a rollout.
const Dir = "/var/lib/keel/rollout"

// maxFileSize limits the files of a transaction, in bytes.
const maxFileSize = 64 << 20

// Format returns the format of the files of a transaction, and of the heartbeat.
func Format() statefile.Format {
	return statefile.Format{Version: 1, MaxSize: maxFileSize}
}

// Phase is the state of a Transaction. Each value is the name of the file that signals it.
type Phase string

// The phases of a Transaction.
const (
	Idle      Phase = ""
	Pending   Phase = "pending"
	Committed Phase = "committed"
	Aborted   Phase = "aborted" // the rollback is in progress
	Reverted  Phase = "result"
)

// Other files of a Transaction.
const (
	causeFile       = "cause"
	rebootRequested = "reboot-requested"
	rebootDone      = "reboot-done"
	rebootUndoing   = "reboot-undoing"
)

// Update is what the watchdog needs to know about a change.
type Update struct {
	// UnhealthyTimeout is the longest time between two heartbeats that report health.
	UnhealthyTimeout time.Duration `json:"unhealthyTimeout"`
	// Deadline limits the update. A planned boot starts it again.
	Deadline time.Duration `json:"deadline"`
	// Units read the changed files, and are restarted or reloaded after a rollback.
	Units restart.Units `json:"units"`
	// Active are the units that must run again after a rollback, by their full names. Begin adds
	// those that are running.
	Active []string `json:"active"`
	// Window is how long they must stay up.
	Window time.Duration `json:"window"`
	// Sensitive keeps the logs of units and the output of commands out of the Result.
	Sensitive bool `json:"sensitive"`
	// MayReboot allows a rollback to reboot the host.
	MayReboot bool `json:"mayReboot"`
	// Journals are files in which the change leaves unfinished work. A rollback removes them.
	Journals []string `json:"journals"`
}

// causeRecord is the content of causeFile.
type causeRecord struct {
	Cause string `json:"cause"`
}

// Result describes a finished rollback.
type Result struct {
	Cause string `json:"cause"`
	// Problems lists what could not be restored.
	Problems []string `json:"problems,omitempty"`
}

// Transaction is the update of one NodeConfig. All its state is on the host.
type Transaction struct {
	tree *host.Tree
	run  command.Runner
	name string
}

// Open returns the transaction in the subdirectory name of Dir.
func Open(tree *host.Tree, run command.Runner, name string) *Transaction {
	return &Transaction{tree: tree.Own(), run: run, name: name}
}

func (t *Transaction) path(file string) string {
	if t.name == specName {
		return path.Join(SpecDir, file)
	}

	return path.Join(Dir, t.name, file)
}

func (t *Transaction) systemd() systemd.Client {
	return command.Systemd(t.run).WithTimeout(unitTimeout)
}

// Log returns the undo log, which the change must write to.
func (t *Transaction) Log() *host.UndoLog { return t.tree.UndoLog(t.path("undo")) }

// Load reads a record in the transaction's directory.
func (t *Transaction) Load(file string, into any) error {
	return t.load(t.path(file), into)
}

func (t *Transaction) load(path string, into any) error {
	return Format().Load(t.tree, path, into)
}

// Save writes a record, which only root can read, to the transaction's directory.
func (t *Transaction) Save(ctx context.Context, file string, value any) error {
	return t.save(ctx, t.path(file), value)
}

func (t *Transaction) save(ctx context.Context, path string, value any) error {
	return Format().Save(ctx, t.tree, path, value, host.Attr{Parents: 0o700})
}

// CheckFormats returns a *statefile.NewerError if a later release wrote a file of any transaction.
// Such a transaction must not be resumed, aborted or removed, so call it before all other functions.
// Other failures are left to those: an unreadable file must not prevent a rollback.
func CheckFormats(tree *host.Tree) error {
	names, _ := tree.List(Dir)

	for _, name := range names {
		if err := Open(tree, nil, name).checkFormat(); err != nil {
			return err
		}
	}

	return nil
}

// checkFormat is CheckFormats for one transaction.
func (t *Transaction) checkFormat() error {
	paths := []string{t.heartbeatFile()}

	files, _ := t.tree.List(t.path(""))
	for _, file := range files {
		paths = append(paths, t.path(file))
	}

	for _, path := range paths {
		if err := Format().CheckReplaceable(t.tree, path); statefile.IsNewer(err) {
			return err
		}
	}

	_, err := t.Log().Records()
	if newer, ok := errors.AsType[*statefile.NewerError](err); ok {
		return newer
	}

	return nil
}

// first returns the first of the files that exists, or "".
func (t *Transaction) first(files ...string) (string, error) {
	for _, file := range files {
		if _, err := t.tree.Lstat(t.path(file)); !host.IsMissing(err) {
			return file, err
		}
	}

	return "", nil
}

func (t *Transaction) remove(files ...string) error {
	for _, file := range files {
		if _, err := t.tree.Remove(t.path(file)); err != nil {
			return err
		}
	}

	return nil
}

// Phase returns the current phase.
func (t *Transaction) Phase() (Phase, error) {
	// Pending comes first, so that a concurrent rename is not missed.
	file, err := t.first(string(Pending), string(Committed), string(Reverted), string(Aborted))
	return Phase(file), err
}

// Begin discards the previous undo log and starts the watchdog. Change the host only if it
// succeeds, and call Close in either case.
func (t *Transaction) Begin(ctx context.Context, u Update) error {
	if _, err := t.tree.Stat(rcd.Library); err == nil {
		return errors.New("the rollback watchdog needs systemd, and this host is FreeBSD: remove spec.rollout")
	}

	if err := t.Log().Clear(); err != nil {
		return err
	}

	if err := t.remove(causeFile, rebootRequested, rebootDone, rebootUndoing); err != nil {
		return err
	}

	if _, err := t.tree.Mkdir(t.path("undo"), 0o700); err != nil {
		return err
	}

	if err := t.noteRunningState(ctx, &u); err != nil {
		return err
	}

	if err := t.install(ctx); err != nil { // before the timer starts, because the copy may be slow
		return err
	}

	if err := t.startTimer(ctx, false); err != nil {
		return err
	}

	if err := t.Save(ctx, string(Pending), u); err != nil {
		return err
	}

	return t.start(ctx)
}

// BeginRevert aborts the previous update after it was committed.
func (t *Transaction) BeginRevert(ctx context.Context, u Update, cause string) error {
	if err := t.noteRunningState(ctx, &u); err != nil {
		return err
	}

	// The rollback begins even if its cause cannot be stored.
	causeErr := t.Save(ctx, causeFile, causeRecord{Cause: cause})
	abortErr := t.Save(ctx, string(Aborted), u)
	return cmp.Or(causeErr, abortErr)
}

// Commit makes the update permanent. It fails with fs.ErrNotExist if it was aborted.
func (t *Transaction) Commit() error {
	return t.tree.Rename(t.path(string(Pending)), t.path(string(Committed)))
}

// Abort makes the watchdog roll back. It does nothing if the outcome is already decided.
func (t *Transaction) Abort(ctx context.Context, cause string) error {
	if phase, err := t.Phase(); err != nil || phase != Pending {
		return err
	}

	_ = t.Save(ctx, causeFile, causeRecord{Cause: cause}) // a full disk must not prevent the rollback

	if err := t.tree.Rename(t.path(string(Pending)), t.path(string(Aborted))); !host.IsMissing(err) {
		return err
	}

	return nil
}

// Result returns the outcome of a transaction in phase Reverted.
func (t *Transaction) Result() (r Result) {
	if err := t.Load(string(Reverted), &r); err != nil {
		return Result{Cause: t.cause(), Problems: []string{err.Error()}}
	}

	if r.Cause == "" { // see revert
		return Result{
			Cause:    t.cause(),
			Problems: []string{"its result could not be stored; check the free space in " + Dir},
		}
	}

	return r
}

// Close removes the watchdog and returns to Idle. Store the outcome first.
func (t *Transaction) Close(ctx context.Context) error {
	_ = t.systemd().Do(ctx, "stop", t.unit()) // fails if it has removed itself

	// The result goes last, or the rollback would appear unfinished.
	return errors.Join(
		t.remove(string(Pending), string(Committed), string(Aborted), string(Reverted)),
		t.uninstall(ctx),
	)
}

// Delete removes the directory of an Idle transaction.
func (t *Transaction) Delete() error {
	if err := t.checkFormat(); err != nil {
		return err
	}

	return errors.Join(t.Log().Clear(), t.tree.RemoveFlat(t.path("")))
}
