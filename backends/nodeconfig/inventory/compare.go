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

// Condition compares the object's current state with its history. The object is Reverted if it is back in its original
// state, Intact if it is as Keel left it, and Modified if someone else has changed it. If its files or parts are in
// different conditions, Modified wins over Intact, and Intact wins over Reverted.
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

// fileChanges returns the overall change and the current condition of each file in the object's undo log, by path.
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

// restCondition returns whether the changes that fileChanges does not cover are intact, reverted or modified by someone
// else. Those are edits to files that others edit too, a state that the handler has saved (as for a package), and the
// effects of commands.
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

// liveCondition returns whether a change that commands have made to the running system is intact, reverted or modified
// by someone else. It asks the handler to compare the host with the stored parameters. The object is Intact if no field
// differs, and Reverted if no field still has its declared value.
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

// Irreversible reports whether pruning an entry removes something that neither a rollback nor keel undo can bring back.
// One case is an object that a command has created, if the handler has recorded no command to create it again. This
// does not apply to scripts, because their handler records its own undo.
func Irreversible(h handler.Handler, e Entry, restorations []*Restoration) bool {
	_, reverts := h.(handler.Reverter)
	lacksRedo := func(r *Restoration) bool { return (r.Ran || r.hasCommands()) && len(r.Redo) == 0 }

	return (StandsAlone(h, e) && !reverts) || (!e.IsScript() && slices.ContainsFunc(restorations, lacksRedo))
}
