package inventory

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/tlspu/keel/core/change/revert"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/service/rcd"
	"github.com/tlspu/keel/core/service/restart"
)

// commandTimeout bounds a command that reverts a change, such as stopping a unit.
const commandTimeout = 15 * time.Minute

// Unclaimed is a function that returns those of the given files that no NodeConfig claims, and that pruning may
// therefore change.
type Unclaimed func(files []string) ([]string, error)

// A Restoration is the plan for pruning one object: which of its files are restored, and what is kept.
type Restoration struct {
	*Object
	// Kept says what remains on the host, and why. Each entry completes the sentence "keeping ...".
	Kept []string
	// Successor is the ID of an object in another NodeConfig that takes over the history, or "".
	Successor string

	label string
	files map[string]revert.Change // the files to restore, by path
	// revoked is the entry whose credentials are revoked after the files are restored, or nil.
	revoked *Entry
}

// Prepare plans how to revert Keel's changes to a file, package or other object, and changes
// nothing. The plan leaves alone what someone else has modified, and the files that unclaimed does
// not return. label is the object's name in messages.
func (o *Object) Prepare(ctx context.Context, label string, unclaimed Unclaimed) (*Restoration, error) {
	r := &Restoration{Object: o, label: label}

	if !o.Changed() {
		return r, nil
	}

	if _, isUndoer := o.handler.(handler.Undoer); o.Ran && !isUndoer {
		r.keep(label, "its handler cannot undo this change")
		return r, nil
	}

	// The script may have failed because the thing that it creates already existed.
	if o.OnlyFailed {
		r.keep(label, "it has never succeeded, so its undo script might destroy something that Keel did not create")
		return r, nil
	}

	changes, conditions, err := o.fileChanges()
	if err != nil {
		return nil, err
	}

	rest, err := o.restCondition(ctx)
	if err != nil {
		return nil, err
	}

	_, paths := o.fileRecords()
	modified := slices.DeleteFunc(slices.Clone(paths), func(file string) bool { return conditions[file] != revert.Modified })

	// The files and commands of one setting belong together, so one modified file keeps the whole object. The files of
	// an archive or a glob are independent, and only the modified ones are kept.
	if rest == revert.Modified || o.Superseded || (len(modified) > 0 && o.hasCommands()) {
		r.keep(label, "someone has changed it")
		return r, nil
	}

	for _, e := range editsOf(r) {
		if d, err := o.decide(e); err != nil || d.Verb == revert.Keep {
			r.keep(label, d.Reason)
			return r, err
		}
	}

	r.keep(handler.Listed(modified), "someone has changed it")

	for _, file := range o.Lost {
		r.keep(string(file)+" as it is", "there is no copy of its earlier content")
	}

	free, err := unclaimed(slices.DeleteFunc(paths, func(file string) bool { return conditions[file] != revert.Intact }))
	if err != nil {
		return nil, err
	}

	return r, r.chooseFiles(changes, free)
}

func (r *Restoration) chooseFiles(changes map[string]revert.Change, files []string) error {
	r.files = map[string]revert.Change{}

	for _, file := range files {
		switch d, err := r.decide(changes[file]); {
		case err != nil:
			return err
		case d.Acts(), d.Verb == revert.Leave: // a directory may be empty by the time it is pruned
			r.files[file] = changes[file]
		case d.Verb != revert.Nothing:
			r.keep(file+" as it is", d.Reason)
		}
	}

	return nil
}

// LeaveTo returns a pruning plan that leaves o on the host, because another resource still declares
// the same thing. successor is the inventory ID under which it does so, and inherits the record of
// Keel's changes.
func (o *Object) LeaveTo(label, successor string) *Restoration {
	return &Restoration{Object: o, label: label, Successor: successor}
}

// Repeat returns a pruning plan that runs a command once more instead of undoing it. Use it if
// pruning has restored a file that the command watches, and another resource still declares the
// command. successor is the inventory ID of that other declaration.
func (o *Object) Repeat(label, successor string) *Restoration {
	return &Restoration{Object: o, label: label, Successor: successor, files: map[string]revert.Change{}}
}

// Revoke makes the restoration revoke the entry's credentials too, if it has any. That ends the access even if the files
// cannot be restored, so they are no longer reported as kept.
func (r *Restoration) Revoke(e Entry) {
	if _, revokes := r.handler.(handler.Revoker); revokes && len(e.Credentials) > 0 {
		r.revoked = &e
		r.Kept = nil
	}
}

// Decline cancels the restoration for the given reason, so that the whole object stays on the host.
func (r *Restoration) Decline(why string) {
	r.files = nil
	r.keep(r.label, why)
}

// Acts reports whether there is anything to restore.
func (r *Restoration) Acts() bool {
	restores := r.files != nil && (len(r.files) > 0 || r.hasMoreThanFiles() || r.Pruning)

	return restores || r.revoked != nil
}

func (r *Restoration) hasMoreThanFiles() bool {
	return len(r.Edits) > 0 || r.Before != nil || r.Ran || r.hasCommands()
}

// MayRedirectPaths reports whether Restore could change which file a path leads to. That is ruled out only if Restore
// does nothing but write and remove regular files, and remove directories for which isVacant returns true. Call it
// before Restore.
func (r *Restoration) MayRedirectPaths(isVacant func(dir string) bool) bool {
	mayDoAnything := r.hasMoreThanFiles() && !r.onlyEditsRegularFiles()

	return mayDoAnything || r.revoked != nil || slices.ContainsFunc(r.records, func(record *host.UndoRecord) bool {
		if record.File == nil {
			return true
		}

		info, err := r.store.tree.Lstat(record.Path())

		switch {
		case err != nil:
			return true
		case info.IsDir():
			return !record.File.Absent || !isVacant(record.Path())
		default:
			wasPlain := record.File.Absent || record.File.Mode.IsRegular()
			return !wasPlain || !info.Mode().IsRegular()
		}
	})
}

// onlyEditsRegularFiles reports whether all that Restore does beside its records is to edit parts of regular files.
func (r *Restoration) onlyEditsRegularFiles() bool {
	isOther := func(file string) bool {
		info, err := r.store.tree.Lstat(file)
		return err != nil || !info.Mode().IsRegular()
	}

	if _, isEditor := r.handler.(handler.Editor); r.Before != nil && (!isEditor || isOther(r.Before["path"])) {
		return false
	}

	return !r.Ran && !r.hasCommands() && !slices.ContainsFunc(r.Edits, func(e edit) bool { return isOther(string(e.Path)) })
}

// Stays reports whether the object itself remains on the host after pruning. It returns false if only a part of the
// object remains.
func (r *Restoration) Stays() bool {
	return slices.ContainsFunc(r.Kept, func(kept string) bool {
		return strings.HasPrefix(kept, r.label+": ") || strings.HasPrefix(kept, r.label+" as it is: ")
	})
}

// HadEffect reports whether Restore may have changed the host. Call it after Restore.
func (r *Restoration) HadEffect() bool {
	isOfOthers := func(record *host.UndoRecord) bool { return record.Path() != r.label && !r.isNewDirectory(record) }

	return !r.Stays() || len(r.records) == 0 || slices.ContainsFunc(r.records, isOfOthers)
}

func (r *Restoration) keep(what, why string) {
	if what != "" {
		r.Kept = append(r.Kept, what+": "+why)
	}
}

// Restore prunes objects of one handler by reverting Keel's changes to them. It is safe to repeat. The Call gives the
// handler access to the host. Restore records its own changes, so that a rollback can bring the objects back.
func Restore(ctx context.Context, c handler.Call, all []*Restoration) error {
	for _, r := range all {
		if err := r.begin(ctx, c); err != nil {
			return err
		}
	}

	if err := restoreEdits(ctx, c, all); err != nil {
		return err
	}

	for _, r := range all {
		if err := r.restoreLog(ctx, c); err != nil {
			return err
		}

		if r.revoked == nil {
			continue
		}
		if err := r.handler.(handler.Revoker).Revoke(ctx, c, r.revoked.Claim, r.revoked.Credentials); err != nil {
			return err
		}
	}

	err := restoreByHandler(ctx, c, all)
	if kept, ok := errors.AsType[*handler.KeptError](err); ok {
		noteKept(all, kept)
	} else if err != nil {
		return err
	}

	for _, r := range all {
		if err := r.removeEmptyFiles(ctx, c); err != nil {
			return err
		}
	}

	return nil
}

func noteKept(all []*Restoration, kept *handler.KeptError) {
	if len(kept.Only) > 0 {
		for _, what := range kept.Only {
			i := slices.IndexFunc(all, func(r *Restoration) bool { return r.label == what })
			all[max(i, 0)].keep(what, kept.Reason)
		}

		return
	}

	for _, r := range all {
		r.keep(r.label, kept.Reason)
	}
}

func (r *Restoration) begin(ctx context.Context, c handler.Call) error {
	var paths []string
	for _, record := range r.records {
		paths = append(paths, record.Paths...)
	}

	for _, argv := range r.Redo {
		if err := c.RecordCommand(ctx, handler.Command{Do: argv, Paths: paths, Repeat: true}); err != nil {
			return err
		}
	}

	r.Pruning = true

	return r.save(ctx)
}

// editsOf returns the edits that must be reverted to prune the given objects from files that Keel
// only partly manages. All keys of one file form a single change, because the file may be valid
// only if they are restored together.
func editsOf(all ...*Restoration) (changes []revert.Change) {
	var parts revert.Edit

	for _, r := range all {
		for _, e := range r.Edits {
			changes = append(changes, e.change())
		}

		if editor, ok := r.handler.(handler.Editor); ok && r.Before != nil {
			parts = revert.Edit{Path: r.Before["path"], Editor: editor, Parts: append(parts.Parts, r.states())}
			parts.Origin = r.Origin
		}
	}

	if parts.Editor == nil {
		return changes
	}

	return append(changes, revert.Change{Edit: &parts})
}

func restoreEdits(ctx context.Context, c handler.Call, all []*Restoration) error {
	for _, change := range editsOf(all...) {
		d, err := all[0].decide(change)
		if err == nil && d.Acts() {
			err = all[0].write(ctx, c, change.Edit, d.File)
		}
		if err != nil {
			return err
		}

		if d.Verb == revert.Keep {
			noteKept(all, &handler.KeptError{Reason: d.Reason})
		}
	}

	return nil
}

func (r *Restoration) write(ctx context.Context, c handler.Call, e *revert.Edit, f *revert.FileReversal) error {
	if err := c.Validate(ctx, r.handler, r.Validator, e.Path, f.WantText); err != nil {
		return fmt.Errorf("restore %s: %w", e.Path, err)
	}

	attr := host.Attr{Base: f.NowText}

	if e.Editor != nil {
		attr.Last = host.Follow
		attr.Reversal = &host.Reversal{Handler: r.handler.Name(), Validator: r.Validator}

		for _, part := range e.Parts {
			attr.Reversal.Objects = append(attr.Reversal.Objects, e.Editor.Identify(part.Before))
		}
	}

	_, err := c.Tree.Reverting(e.Origin).Put(ctx, e.Path, bytes.NewReader(f.WantText), attr)

	return err
}

// restoreLog reverts Keel's recorded changes to one object, newest first, by restoring files and
// running undo commands. It leaves the directories that Keel has created to removeEmptyFiles.
func (r *Restoration) restoreLog(ctx context.Context, c handler.Call) error {
	for _, record := range slices.Backward(r.records) {
		var err error

		switch {
		case record.File == nil:
			err = r.run(ctx, c, record)
		case !r.isNewDirectory(record):
			err = r.restoreFile(ctx, c, record)
		}

		if err != nil {
			return err
		}
	}

	return nil
}

func (r *Restoration) isNewDirectory(record *host.UndoRecord) bool {
	if record.File == nil || !record.File.Absent {
		return false
	}

	info, err := r.store.tree.Lstat(string(record.File.Path))
	return err == nil && info.IsDir()
}

func (r *Restoration) restoreFile(ctx context.Context, c handler.Call, record *host.UndoRecord) error {
	change, isChosen := r.files[record.Path()]
	if !isChosen {
		return nil
	}

	if record.Reversal != nil && record.Backup != nil {
		d, err := r.decide(change)
		if err == nil && d.File.WantText != nil {
			err = c.Validate(ctx, r.handler, record.Reversal.Validator, record.Path(), d.File.WantText)
		}

		// If the validator rejects the original, the file is kept. That is not a failure, because a retry would be
		// rejected too. A validator that is missing is ignored, since it may have been removed with its package.
		if err != nil && !host.IsMissing(err) && ctx.Err() == nil {
			r.keep(record.Path()+" as it is", err.Error())
			delete(r.files, record.Path())

			return nil
		}
	}

	return r.log.Restore(ctx, record, c)
}

func (r *Restoration) run(ctx context.Context, c handler.Call, record *host.UndoRecord) error {
	if superseder, ok := r.handler.(handler.Superseder); ok && r.Params != nil {
		c.Params = r.Params

		if superseded, err := superseder.IsSuperseded(c.Request); superseded || err != nil {
			return err
		}
	}

	// If the paths are no longer safe, the object is kept. Failing instead would let a user block every later run of
	// the NodeConfig.
	if err := record.CheckPaths(c.Files); err != nil {
		r.keep(r.label, err.Error())
		return nil
	}

	if unit, starts := strings.CutPrefix(strings.Join(record.Command, " "), "systemctl start -- "); starts {
		verification := restart.Verification{Manager: command.Systemd(c.Run), Verifier: c.Verifier, Running: []string{unit}}
		return errors.Join(verification.Run(ctx)...)
	}

	err := rcd.Replay(ctx, c.Run, command.Cmd{
		Argv:    record.Command,
		Env:     []string{handler.PruneVariable + "=1"},
		Timeout: commandTimeout,
		Verbose: true,
		Live:    r.Live,
	})

	// The error would quote the command's script, which means nothing to an operator, so only its output is shown.
	if exit, ok := errors.AsType[*command.ExitError](err); ok && !c.HidesOutput() {
		return fmt.Errorf("%s: %s", r.label, strings.TrimSpace(exit.Stderr))
	}

	return err
}

// statesOf returns the saved original states of the objects that their handler restores by itself (a handler.Restorer),
// such as packages and users.
func statesOf(all []*Restoration) (states []handler.ObjectState) {
	for _, r := range all {
		if _, restores := r.handler.(handler.Restorer); restores && r.Before != nil {
			states = append(states, r.Before)
		}
	}

	return states
}

func restoreByHandler(ctx context.Context, c handler.Call, all []*Restoration) error {
	for _, r := range all {
		if undoer, ok := r.handler.(handler.Undoer); ok && r.Ran {
			c.Params = r.Params
			c.StillNeeded = r.Successor != ""

			return undoer.Undo(ctx, c)
		}
	}

	states := statesOf(all)
	if len(states) == 0 {
		return nil
	}

	return all[0].handler.(handler.Restorer).Restore(ctx, c, states)
}

// removeEmptyFiles removes the shared files and the directories that Keel has created, if they are empty now.
func (r *Restoration) removeEmptyFiles(ctx context.Context, c handler.Call) error {
	for _, e := range r.Edits {
		current, err := r.text(e.Path)

		isEmpty := len(bytes.Trim(current, "{} \t\r\n")) == 0
		if err == nil && e.Created && isEmpty {
			_, err = c.Tree.Reverting(e.Origin).Remove(string(e.Path))
		}
		if err != nil {
			return err
		}
	}

	for _, record := range slices.Backward(r.records) {
		if !r.isNewDirectory(record) {
			continue
		}
		if err := r.restoreFile(ctx, c, record); err != nil {
			return err
		}

		if isObject := string(record.File.Path) == r.label; isObject && r.isNewDirectory(record) {
			r.keep(r.label, "it is not empty")
		}
	}

	return nil
}
