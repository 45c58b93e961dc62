package inventory

import (
	"bytes"
	"context"
	"maps"
	"slices"

	"github.com/tlspu/keel/core/change/revert"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
)

// maxBackupWithoutPrune is the size in bytes of the largest original that is copied if the NodeConfig does not ask for
// pruning.
const maxBackupWithoutPrune = 1 << 20

// A Change records in an object's history what one call of a handler does to the object.
type Change struct {
	*Object
	Options

	// captured is set if the handler has returned the object's state at the start of this change.
	captured  bool
	announced bool // see announceRewrite
	touched   map[string]bool
	rewritten map[string]bool // the touched files whose content changes
	hadEffect bool            // a script had already succeeded before this change
	resumed   bool            // a crash interrupted an earlier rewrite before Seal
	byPath    map[string][]*host.UndoRecord
	sealedAs  map[string]host.Fingerprint
}

// Options describe a Change.
type Options struct {
	// Declared is the object as its handler describes it now.
	Declared handler.Object
	// Repair is set if the host has matched these parameters before. The change then only overwrites drift, which is
	// not recorded as an original.
	Repair bool
	// KeepAll also keeps copies of large files and of removed files.
	KeepAll bool
	// WasSecret is set if the object has held Secret data, even if Keel has never had to change it.
	WasSecret bool
}

// Change starts recording a change to the object, and captures the original state if the handler supports that. Call
// Seal after the handler has run.
func (o *Object) Change(ctx context.Context, options Options) (*Change, error) {
	c := &Change{
		Object:    o,
		Options:   options,
		touched:   map[string]bool{},
		rewritten: map[string]bool{},
		hadEffect: o.Ran && !o.OnlyFailed,
		resumed:   o.Rewriting,
		sealedAs:  o.sealed(),
	}
	c.byPath, _ = o.fileRecords()
	o.isPackage = options.Declared.ID.Kind == handler.KindPackage

	if o.stored {
		o.saved, _ = format().Encode(&o.history) // save reports the error
	}

	if options.Repair {
		return c, c.noteSupersededPart(ctx)
	}

	before, err := o.capture(ctx, options.Declared.Params)
	if err != nil || before == nil {
		return c, err
	}

	c.captured = true

	// The stored originals take precedence. The new capture only adds the original values of newly declared parameters.
	merged := before
	if o.Before != nil && (o.Before.Absent() || before.Absent()) {
		merged = o.Before
	} else {
		maps.Copy(merged, o.Before)
	}

	if maps.Equal(merged, o.Before) {
		return c, nil
	}

	o.Before = merged

	return c, o.save(ctx)
}

// noteSupersededPart sets c.Superseded if someone else has changed the line or key that Keel is
// about to overwrite. Pruning then does not restore the value that Keel saved earlier, which is out
// of date.
func (c *Change) noteSupersededPart(ctx context.Context) error {
	if !c.Declared.ID.IsPart() || c.Before.Absent() || c.Superseded {
		return nil
	}

	condition, err := c.restCondition(ctx)
	if err != nil || condition != revert.Modified {
		return err
	}

	c.Superseded = true

	return c.save(ctx)
}

// noteObsoleteFile is called before Keel overwrites a file; found describes the current content. If
// someone else wrote that content, such as a package upgrade, it marks Keel's backup of the
// original as too old to be restored.
func (c *Change) noteObsoleteFile(ctx context.Context, found *host.FileState) error {
	file := string(found.Path)
	if c.resumed || c.rewritten[file] {
		return nil
	}

	return c.noteVersion(ctx, c.byPath[file], c.sealedAs, found.Fingerprint())
}

// noteVersion marks Keel's backup of a file as too old to be restored if someone else has since
// written the file. That is so if its content, found, is neither the original (from records) nor
// what Keel last wrote (from sealed). records must all be for that one file.
func (o *Object) noteVersion(ctx context.Context, records []*host.UndoRecord, sealed map[string]host.Fingerprint, found host.Fingerprint) error {
	if len(records) == 0 {
		return nil
	}

	original := records[len(records)-1]
	if original.File.Absent || onlyMetadata(original) || hasPath(o.Obsolete, original.Path()) {
		return nil
	}

	left, isSealed := sealed[original.Path()]
	isAsKeelLeftIt := found.SHA256 == left.SHA256 && bytes.Equal(found.Link, left.Link)
	isOriginal := found.SHA256 == original.File.SHA256 && bytes.Equal(found.Link, original.File.Link)

	if !isSealed || isAsKeelLeftIt || isOriginal {
		return nil
	}

	o.Obsolete = append(o.Obsolete, original.File.Path)

	return o.save(ctx)
}

// Record saves what is needed to revert a change that a handler is making, so that pruning can do
// so later. If a file is changed repeatedly, only the backup of the original is kept. It implements
// host.Recorder.
func (c *Change) Record(ctx context.Context, change host.Change) error {
	// Redo commands are stored in the history and not in the records, because an Undoer has no records.
	if redo := change.Redo; redo != nil {
		others := slices.DeleteFunc(c.Redo, func(known []string) bool { return slices.Equal(known, redo) })
		c.Redo = append(others, redo)
		change.Redo = nil
	}

	if c.needsUndo() {
		c.Ran = true
		c.noteParams()

		if err := c.save(ctx); err != nil || change.File == nil {
			return err
		}
	}

	if change.File != nil && !onlyMetadata(&change.UndoRecord) {
		if err := c.noteObsoleteFile(ctx, change.File); err != nil {
			return err
		}
	}

	// A Restorer or Editor changes all objects of its resource in one call, so this change may belong to another
	// object. The captured state is enough to restore this object.
	isOfSibling := c.captured && !slices.ContainsFunc(c.Declared.Claims(), handler.Claim.IsFile) &&
		!slices.Contains(c.Declared.Rewrites, change.Path())

	switch {
	case c.Repair, c.Declared.Script != nil, isOfSibling, change.IsOfObjects():
		return nil
	case change.Uncopied != "":
		return c.recordLoss(ctx, change.Uncopied)
	case change.File == nil:
		return c.recordCommand(ctx, change)
	case change.File.Shared:
		return c.recordEdit(ctx, change)
	default:
		return c.recordFile(ctx, change)
	}
}

// needsUndo reports whether pruning must call the handler's own undo code (see handler.Undoer) to
// revert this change. A mere repair of drift needs no undo, unless it runs a script, which may have
// a new effect each time.
func (c *Change) needsUndo() bool {
	_, isUndoer := c.handler.(handler.Undoer)

	return isUndoer && (c.Declared.Script != nil || !c.Repair)
}

func (c *Change) recordCommand(ctx context.Context, change host.Change) error {
	known := slices.ContainsFunc(c.records, func(r *host.UndoRecord) bool {
		n := len(change.Command) // the stored command may have the path of its input appended
		return len(r.Command) >= n && slices.Equal(r.Command[:n], change.Command)
	})
	if known {
		return nil
	}

	return c.append(ctx, change)
}

func (c *Change) recordEdit(ctx context.Context, change host.Change) (err error) {
	e := edit{Path: change.File.Path, Created: change.File.Absent, Origin: change.File.Origin}

	if c.captured && c.Origin == nil {
		c.Origin = e.Origin
	}

	switch {
	case c.captured && !e.Created:
		return c.save(ctx)
	case !c.captured:
		e.Before, e.After, err = change.Texts()
	}

	if err == nil {
		err = c.compact()
	}
	if err != nil {
		return err
	}

	c.Edits = append(c.Edits, e)

	return c.save(ctx)
}

func (c *Change) recordFile(ctx context.Context, change host.Change) error {
	file := string(change.File.Path)
	c.touched[file] = true

	earlier := c.byPath[file]
	addsContent := len(earlier) == 1 && onlyMetadata(earlier[0]) && change.Old != nil

	if !onlyMetadata(&change.UndoRecord) {
		c.rewritten[file] = true
	}

	if c.rewritten[file] && len(earlier) > 0 && !c.Rewriting {
		if err := c.announceRewrite(ctx, change); err != nil {
			return err
		}
	}

	if hasPath(c.Lost, file) || (len(earlier) > 0 && !addsContent) {
		return nil
	}

	if change.Old != nil && !c.mayCopy(change) {
		return c.recordLoss(ctx, file)
	}

	if change.Old != nil {
		c.Offered = slices.AppendSeq(c.Offered, maps.Values(c.offeredVersions(file)))
	}

	c.byPath[file] = append(earlier, &change.UndoRecord)

	return c.append(ctx, change)
}

// announceRewrite saves a note that Keel is about to rewrite a file, so that after a crash the new
// content is not mistaken for someone else's edit.
func (c *Change) announceRewrite(ctx context.Context, change host.Change) error {
	// If the resulting state is known, store it now, which saves Seal a write.
	at := slices.IndexFunc(c.Files, func(f sealedFile) bool { return string(f.Path) == change.Path() })

	if isFirst := len(c.rewritten) == 1 && !c.announced; isFirst && at >= 0 && change.After != nil {
		c.Files[at].Previous = new(c.sealedAs[change.Path()])
		c.Files[at].State = *change.After
		c.announced = true
	} else {
		c.Rewriting = true
	}

	return c.save(ctx)
}

func (c *Change) recordLoss(ctx context.Context, file string) error {
	if !hasPath(c.Lost, file) {
		c.Lost = append(c.Lost, []byte(file))
	}

	return c.save(ctx)
}

// mayCopy reports whether the original content of a file may be copied into the inventory. Secret data is never copied.
// Large files and removed files are copied only if KeepAll is set. A file may be removed to free its space or to get
// rid of a secret, and a copy would defeat that.
func (c *Change) mayCopy(change host.Change) bool {
	if c.WasSecret {
		return false
	}
	if !c.KeepAll && (change.Removal || change.Size > maxBackupWithoutPrune) {
		return false
	}

	other, err := c.store.Object(IDOf(handler.Path(string(change.File.Path))), nil, handler.Request{})
	return err == nil && !other.Secret
}

func (c *Change) append(ctx context.Context, change host.Change) error {
	if err := c.store.prepare(); err != nil {
		return err
	}

	if err := c.store.executor.Preserve(ctx, c.log.RecordsPath()); err != nil {
		return err
	}

	c.records = append(c.records, &change.UndoRecord)

	return c.log.Record(ctx, change)
}

func (c *Change) noteParams() {
	_, isUndoer := c.handler.(handler.Undoer)

	c.Secret = c.Secret || c.request.Sensitive
	c.Validator = c.Declared.Validator
	c.Live = c.Declared.Live
	c.Params = nil

	// An object in a file is compared and restored from the file's records, and needs no parameters.
	isInFile := c.Declared.ID.Location() != ""

	if isUndoer || (!c.request.Sensitive && !isInFile) {
		c.Params = c.Declared.Params
	}
}

// Seal finishes recording a handler's change. It stores the current state of the file, package or
// other object, so that later changes by others can be told apart from Keel's. changed says whether
// the handler modified the host. If succeeded is false, Seal updates only what the handler has
// touched.
func (c *Change) Seal(ctx context.Context, changed, succeeded bool) error {
	unrecorded := !c.Repair && !c.Changed() && !handler.HasStates(c.handler)

	if !changed && c.isAnotherScript() {
		c.Ran = false // the new undo script would destroy something that Keel has not made
	}

	if changed && (c.needsUndo() || unrecorded) {
		c.Ran = true
	}

	if c.Declared.Script != nil && (changed || !succeeded) {
		c.OnlyFailed = c.Ran && !succeeded && !c.hadEffect
	}

	if err := c.sealState(ctx, changed || succeeded); err != nil {
		return err
	}

	if !c.Changed() {
		return c.store.remove(ctx, c.file())
	}

	if err := c.sealFiles(succeeded); err != nil {
		return err
	}
	if err := c.compact(); err != nil {
		return err
	}

	// An edit that has been cancelled out by later edits no longer needs its copy of the file.
	c.Edits = slices.DeleteFunc(c.Edits, func(e edit) bool { return !e.Created && bytes.Equal(e.Before, e.After) })
	c.Pruning = false
	c.Rewriting = c.resumed && !succeeded

	if succeeded || c.Params == nil {
		c.noteParams()
	}

	return c.save(ctx)
}

// isAnotherScript reports whether the NodeConfig now declares an entirely different script under
// the name of one that ran earlier, rather than an edited version of it.
func (c *Change) isAnotherScript() bool {
	if c.Declared.Script == nil {
		return false
	}

	isDeclared := func(trait string) bool { return slices.Contains(c.Declared.Script.Traits(), trait) }

	return !slices.ContainsFunc(handler.Describe(c.handler, c.Params).Objects, func(ran handler.Object) bool {
		return ran.Script != nil && slices.ContainsFunc(ran.Script.Traits(), isDeclared)
	})
}

func (c *Change) sealState(ctx context.Context, isOwnChange bool) error {
	if c.Before == nil || (!isOwnChange && c.After != "") {
		return nil
	}

	now, err := c.capture(ctx, c.Before)
	if err != nil {
		return err
	}

	c.After = now.Digest()

	if maps.Equal(now, c.Before) {
		c.Before = nil
		c.After = ""
		c.Origin = nil
	}

	return nil
}

func (c *Change) sealFiles(all bool) error {
	states := c.sealed()
	_, paths := c.fileRecords()

	stored := c.Files
	c.Files = nil

	for i, file := range paths {
		state, known := states[file]
		if !known || all || c.touched[file] {
			now, err := c.store.tree.Fingerprint(file)
			if err != nil {
				return err
			}

			// Keel has not written this content, so it must not be recorded as Keel's. The earlier checksum is kept.
			isOwnChange := !known || c.rewritten[file] || c.resumed
			if !isOwnChange && now.SHA256 != "" {
				now.SHA256 = state.SHA256
			}

			state = now
		}

		sealed := sealedFile{Path: []byte(file), State: state}
		if i < len(stored) && string(stored[i].Path) == file && stored[i].State.Equal(state) {
			sealed = stored[i]
		}

		c.Files = append(c.Files, sealed)
	}

	return nil
}
