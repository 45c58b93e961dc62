package inventory

import (
	"bytes"
	"context"
	"maps"
	"slices"

	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
)

// A Condition says whether an object that Keel changed is still as Keel left it, is back in its original state, or
// was modified by someone else.
type Condition int

// The conditions. That of an object is the highest among its parts.
const (
	// Reverted objects are as they were before.
	Reverted Condition = iota
	// Intact objects are as Keel left them.
	Intact
	// Modified objects have a later change, which pruning would destroy.
	Modified
)

// Condition compares the object with its history.
func (o *Object) Condition(ctx context.Context) (Condition, error) {
	files, err := o.fileConditions()
	if err != nil {
		return Modified, err
	}

	for _, file := range o.Lost {
		files[string(file)] = Intact
	}

	rest, err := o.restCondition(ctx)

	return slices.Max(slices.AppendSeq([]Condition{rest}, maps.Values(files))), err
}

// OwnsFiles reports whether Keel has created a file for the object.
func (o *Object) OwnsFiles() bool {
	return slices.ContainsFunc(o.records, func(r *host.UndoRecord) bool { return r.File != nil && r.File.Absent })
}

// fileConditions returns the condition of each file that the log has.
func (o *Object) fileConditions() (map[string]Condition, error) {
	conditions := map[string]Condition{}
	byPath, _ := o.fileRecords()
	sealed := o.sealed()

	for file, records := range byPath {
		now, err := o.store.tree.Fingerprint(file)
		if err != nil {
			return nil, err
		}

		conditions[file] = fileCondition(records, sealed[file], now)
	}

	return conditions, nil
}

func fileCondition(records []*host.UndoRecord, after, now host.Fingerprint) Condition {
	original := records[0].File
	newest := records[len(records)-1]

	hasEarlierContent := newest.File.SHA256 == "" || newest.File.SHA256 == now.SHA256

	switch {
	case now.Is(original) && hasEarlierContent:
		return Reverted
	case now.Equal(after), now.Is(newest.File): // the latter is halfway restored
		return Intact
	case onlyMetadata(newest) && now.SameMetadata(after) && onlyRestricts(original, now):
		return Intact
	default:
		return Modified
	}
}

// onlyRestricts reports whether the original attributes are safe for any content. Another owner would vouch
// for what is in the file now, and a wider mode would expose it.
func onlyRestricts(original *host.FileState, now host.Fingerprint) bool {
	return original.UID == now.UID && original.GID == now.GID && original.Mode&^now.Mode == 0
}

// restCondition returns the condition of all but the files in the log.
func (o *Object) restCondition(ctx context.Context) (Condition, error) {
	edits, err := o.editCondition()
	if err != nil {
		return Modified, err
	}

	state := Reverted

	switch {
	case o.Ran:
		state = Intact
	case o.Before != nil:
		state, err = o.stateCondition(ctx)
	case o.hasCommands():
		state, err = o.liveCondition(ctx)
	}

	if o.Pruning {
		state = Intact
	}

	return max(edits, state), err
}

func (o *Object) editCondition() (worst Condition, err error) {
	if err := o.compact(); err != nil {
		return Modified, err
	}

	for _, e := range o.Edits {
		current, err := o.text(e.Path)

		switch {
		case err != nil:
			return Modified, err
		case len(current) == 0 && len(e.After) > 0: // the file is gone
		case bytes.Equal(e.revertedIn(current), current):
		case e.isIn(current):
			worst = max(worst, Intact)
		default:
			worst = Modified
		}
	}

	return worst, nil
}

func (o *Object) stateCondition(ctx context.Context) (Condition, error) {
	now, err := o.capture(ctx, o.Before)

	switch {
	case err != nil:
		return Modified, err
	case maps.Equal(now, o.Before):
		return Reverted, nil
	case digest(now) == o.After:
		return Intact, nil
	default:
		return Modified, nil
	}
}

func (o *Object) hasCommands() bool {
	return slices.ContainsFunc(o.records, func(r *host.UndoRecord) bool { return r.Command != nil })
}

// liveCondition asks the handler about a change to the running system.
func (o *Object) liveCondition(ctx context.Context) (Condition, error) {
	if o.Params == nil {
		return Intact, nil
	}

	request := o.request
	request.Params = o.Params

	declared, observed, err := o.handler.Observe(ctx, request)
	if err != nil {
		return Modified, err
	}

	var same, other int

	for _, f := range drift.Compare(declared, observed) {
		switch {
		case f.Verdict == drift.Same && f.Declared != nil:
			same++
		case f.Verdict == drift.Drift, f.Verdict == drift.Unreadable:
			other++
		}
	}

	switch {
	case other == 0:
		return Intact, nil
	case same == 0:
		return Reverted, nil
	default:
		return Modified, nil
	}
}

// StandsAlone reports whether an object is no file and no part of one, such as a package or an account.
func StandsAlone(h handler.Handler, e Entry) bool {
	_, restores := h.(handler.Restorer)
	return restores && !e.Claim.IsPart()
}

// Irreversible reports whether a rollback cannot bring back what a handler prunes.
func Irreversible(h handler.Handler, e Entry) bool {
	_, reverts := h.(handler.Reverter)
	return StandsAlone(h, e) && !reverts
}
