package handler

import (
	"context"
	"errors"
	"strings"

	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/host"
)

// WithUndo returns a copy of e whose handlers report their changes to recorder, which may be nil.
func (e *Executor) WithUndo(recorder host.Recorder) *Executor {
	with := *e
	with.undo = recorder

	return &with
}

// Preserve records the current state of some of Keel's own files before they change, so that an undo or a rollback can
// restore them too.
func (e *Executor) Preserve(ctx context.Context, paths ...string) error {
	if e.undo == nil {
		return nil
	}

	return e.tree.Preserve(ctx, e.undo, host.Replace, paths...)
}

// PreserveTracking backs up the state file at path, in which Keel lists packages that it installed,
// so that a rollback can restore the file. A rollback that fails to remove a new package leaves the
// file alone, so that Keel can still prune the package later.
func (e *Executor) PreserveTracking(ctx context.Context, path string) error {
	if e.undo == nil {
		return nil
	}

	return e.WithUndo(host.RecorderFunc(func(ctx context.Context, c host.Change) error {
		c.TracksPackages = true
		return e.undo.Record(ctx, c)
	})).Preserve(ctx, path)
}

// Record implements host.Recorder. It labels the change with the resource that makes it, and passes it on to the
// executor's recorder.
func (t *target) Record(ctx context.Context, c host.Change) error {
	if t.executor.undo == nil {
		return nil
	}

	c.Subject = t.subject()
	c.Secret = t.spec.Sensitive

	if c.Rerun || c.Irreversible != "" {
		for _, o := range Describe(t.spec.Handler, t.spec.Params).Objects {
			if o.Script != nil {
				c.Script = o.Script.Text
			}
		}
	}

	return t.executor.undo.Record(ctx, c)
}

func (t *target) subject() string {
	if t.spec.Subject == "" {
		t.spec.Subject = subject(t.spec)
	}

	return t.spec.Subject
}

// A Command describes a change that is made by running a program, and how to undo that change.
type Command struct {
	// Do is the command that makes the change. RecordCommand only stores it. Keel runs it later, if the change was
	// pruned or undone and that is reverted in turn. By then all files are in place again.
	Do []string
	// Undo reverts the change, in a rollback, for keel undo, and for pruning, which sets PruneVariable. It must also
	// succeed if the change was never made, or if a reboot has reverted it.
	Undo []string
	// Input, unless it is empty, is stored in a private file. The path of that file is appended to Undo as the last
	// argument. Use Input for data that may be secret.
	Input string
	// Paths are the host paths in the arguments. A revert may come months later, so it runs a command only if the paths
	// still pass host.View.CheckFixedWhileMounted.
	Paths []string

	// AfterFiles delays Undo until all files are restored and systemd has reloaded them. Otherwise commands and files
	// are reverted in the reverse order of their changes.
	AfterFiles bool
	// Repeat is set instead of Undo for a command that derives something from files. To revert the change, Keel runs Do
	// again on the restored files. Such commands run last, in their original order. If Ensure has recorded the command,
	// keel undo repeats it only when the user asks for that.
	Repeat bool
}

// RecordCommand records a change in the history and for pruning. Call it before you make the change, and do not make
// the change if RecordCommand fails.
func (c Call) RecordCommand(ctx context.Context, cmd Command) error {
	record := host.UndoRecord{Command: cmd.Undo, Redo: cmd.Do, Paths: cmd.Paths, Deferred: cmd.AfterFiles}
	if cmd.Repeat {
		record = host.UndoRecord{Command: cmd.Do, Paths: cmd.Paths, Deferred: true, Repeat: true, Rerun: !c.prunes}
	}

	if hasUndo := len(cmd.Undo) > 0; len(cmd.Do) == 0 || hasUndo == cmd.Repeat {
		return errors.New("a recorded command needs Do, and either Undo or Repeat (a bug in the handler)")
	}

	change := host.Change{UndoRecord: record}
	if cmd.Input != "" {
		change.Input = strings.NewReader(cmd.Input)
	}

	return c.Record(ctx, change)
}

// Record saves the information needed to undo change. A handler needs it only for changes that
// c.Tree and RecordCommand do not record. It implements host.Recorder.
func (c Call) Record(ctx context.Context, change host.Change) error {
	return c.undo.Record(ctx, change)
}

// effects returns what the next Ensure would change, as far as that is known beforehand.
func (t *target) effects(ctx context.Context) (effects []drift.Effect) {
	reverter, hasTransactions := t.spec.Handler.(TransactionReverter)

	for _, o := range Describe(t.spec.Handler, t.spec.Params).Objects {
		subject := o.ID.String()
		if o.Script != nil {
			subject = o.Script.Text
		}

		effects = append(effects, drift.Effect{Subject: subject, NoUndo: o.Script != nil && o.Script.Undo == ""})

		if o.Absent && o.ID.Kind == KindPackage {
			isCopied := hasTransactions && reverter.KeepsCopies(ctx, t.request())
			effects = append(effects, drift.Effect{Package: o.ID.Name, Absent: true, Copied: isCopied})
		} else if o.ID.Kind == KindPackage || o.Script != nil {
			effects = append(effects, drift.Effect{Unknown: true})
		}
	}

	if hasTransactions && effects == nil {
		effects = []drift.Effect{{Unknown: true}} // it upgrades packages that the resource does not name
	}

	if previewer, ok := t.spec.Handler.(Previewer); ok {
		preview, _ := previewer.Preview(ctx, t.request()) // Ensure reports the error
		effects = append(effects, preview.AllEffects()...)
	}

	return effects
}

// AllEffects returns all planned changes in one list: p.Commands converted to effects, followed by
// p.Effects.
func (p Preview) AllEffects() (all []drift.Effect) {
	for _, argv := range p.Commands {
		all = append(all, drift.Effect{Command: argv})
	}

	return append(all, p.Effects...)
}
