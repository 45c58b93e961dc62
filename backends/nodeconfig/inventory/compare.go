package inventory

import (
	"context"
	"maps"
	"slices"

	"github.com/tlspu/keel/core/change/revert"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
)

// Condition says what has become of a file, package or other object that Keel changed. It is
// Reverted if it is back in its original state, Intact if it is as Keel left it, and Modified if
// someone else has changed it. If the object has several files, Modified wins over Intact, and
// Intact over Reverted.
func (o *Object) Condition(ctx context.Context) (revert.Condition, error) {
	_, files, err := o.fileChanges()
	if err != nil {
		return revert.Modified, err
	}

	for _, file := range o.Lost {
		files[string(file)] = revert.Intact
	}

	rest, err := o.restCondition(ctx)

	return slices.Max(slices.AppendSeq([]revert.Condition{rest}, maps.Values(files))), err
}

// OwnsFiles reports whether Keel has created a file for the object.
func (o *Object) OwnsFiles() bool {
	return slices.ContainsFunc(o.records, func(r *host.UndoRecord) bool { return r.File != nil && r.File.Absent })
}

// fileChanges returns two maps by path, for the files that Keel has changed for this object. The
// first holds Keel's net change to each file. The second says whether the file is now as Keel left
// it, back in its original state, or modified by someone else.
func (o *Object) fileChanges() (map[string]revert.Change, map[string]revert.Condition, error) {
	changes := map[string]revert.Change{}
	conditions := map[string]revert.Condition{}
	byPath, _ := o.fileRecords()
	sealed := o.sealed()

	for file, records := range byPath {
		now, err := o.store.tree.Fingerprint(file)
		if err != nil {
			return nil, nil, err
		}

		changes[file] = changeOf(records, sealed[file], now)
		conditions[file] = changes[file].Compare(now)
	}

	return changes, conditions, nil
}

// restCondition says whether Keel's changes other than to whole files are still in place, reverted,
// or modified by someone else. Examples are an edited line, an installed package and the effect of
// a command.
func (o *Object) restCondition(ctx context.Context) (revert.Condition, error) {
	edits, err := o.editCondition()
	if err != nil {
		return revert.Modified, err
	}

	state := revert.Reverted

	switch {
	case o.Ran:
		state = revert.Intact
	case o.Before != nil:
		state, err = o.stateCondition(ctx)
	case o.hasCommands():
		state, err = o.liveCondition(ctx)
	}

	if o.Pruning {
		state = revert.Intact
	}

	return max(edits, state), err
}

func (o *Object) editCondition() (worst revert.Condition, err error) {
	if err := o.compact(); err != nil {
		return revert.Modified, err
	}

	for _, e := range o.Edits {
		d, err := o.decide(e.change())
		if err != nil {
			return revert.Modified, err
		}

		worst = max(worst, d.Condition)
	}

	return worst, nil
}

func (o *Object) stateCondition(ctx context.Context) (revert.Condition, error) {
	now, err := o.capture(ctx, o.Before)
	if err != nil {
		return revert.Modified, err
	}

	return o.states().Compare(now), nil
}

func (o *Object) states() revert.Object { return revert.Object{Before: o.Before, Left: o.After} }

func (o *Object) hasCommands() bool {
	return slices.ContainsFunc(o.records, func(r *host.UndoRecord) bool { return r.Command != nil })
}

// liveCondition says whether a change that Keel made by running commands, such as starting a
// service, is still in effect. It returns Intact if the host has all the values that Keel applied,
// Reverted if it has none of them, and Modified otherwise.
func (o *Object) liveCondition(ctx context.Context) (revert.Condition, error) {
	if o.Params == nil {
		return revert.Intact, nil
	}

	request := o.request
	request.Params = o.Params

	declared, observed, err := o.handler.Observe(ctx, request)
	if err != nil {
		return revert.Modified, err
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
		return revert.Intact, nil
	case same == 0:
		return revert.Reverted, nil
	default:
		return revert.Modified, nil
	}
}

// StandsAlone reports whether an object is neither a file nor a part of a file, as with a package or an account.
func StandsAlone(h handler.Handler, e Entry) bool {
	_, restores := h.(handler.Restorer)
	return restores && !e.Claim.IsPart()
}

// Irreversible reports whether pruning e removes something that neither a rollback nor keel undo
// can bring back. An example is something that a command created, if Keel has recorded no command
// to create it again.
func Irreversible(h handler.Handler, e Entry, restorations []*Restoration) bool {
	// A script needs no such command, because its handler records its own undo.
	_, reverts := h.(handler.Reverter)
	lacksRedo := func(r *Restoration) bool { return (r.Ran || r.hasCommands()) && len(r.Redo) == 0 }

	return (StandsAlone(h, e) && !reverts) || (!e.IsScript() && slices.ContainsFunc(restorations, lacksRedo))
}
