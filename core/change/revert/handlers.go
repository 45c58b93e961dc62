package revert

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
)

// handlerOf returns the handler that a record names, as the interface T. It returns an error if this build has no such
// handler, or if the handler does not implement T.
func handlerOf[T any](p *Plan, r *host.UndoRecord) (T, error) {
	h, _ := p.Handlers.Lookup(r.Reversal.Handler) // if the handler is unknown, the type assertion fails

	capable, ok := h.(T)
	if !ok {
		return capable, errNoHandler(r)
	}

	return capable, nil
}

func errNoHandler(r *host.UndoRecord) error {
	return fmt.Errorf("this build of Keel cannot revert a change of the handler %s", r.Reversal.Handler)
}

// ValidateFirst runs, for a dry run, the validate command of the file that the plan's first action
// restores, if any. Later files cannot be validated in a dry run, because they may be valid only
// after the earlier actions.
func (p *Plan) ValidateFirst(ctx context.Context) error {
	actions := p.Actions()
	if at := slices.IndexFunc(actions, (*Action).Acts); at >= 0 && actions[at].File != nil {
		return p.validate(ctx, actions[at])
	}

	return nil
}

// call returns the handler.Call through which a handler accesses the host during an action.
func (p *Plan) call(ctx context.Context, a *Action) handler.Call {
	spec := handler.Spec{ID: a.Record.Document, Subject: a.Object, WithholdOutput: p.Sensitive || a.Record.Secret}

	call := handler.NewExecutor(p.Root, p.Tree.Foreign(), p.Run).WithUndo(p.recorder(a)).Call(ctx, spec)
	call.Final = p.Recorder == nil || p.OnlyOverwritten

	return call
}

// validate runs a file's validate command on the content that an undo is about to restore. It does
// so only in mode KeepLater, so a broken validator cannot block a rollback.
func (p *Plan) validate(ctx context.Context, a *Action) error {
	r := a.Record

	hasValidator := r.Reversal != nil && r.Reversal.Validator != "" && a.File.WantText != nil
	// The original configuration of a package that the plan removes is skipped, because it does not
	// have to work.
	losesProgram := !a.File.merges && slices.ContainsFunc(p.actions, func(other *Action) bool {
		return other.Record.Document == r.Document && other.Verb == Remove && other.objects != nil
	})

	if !hasValidator || losesProgram || p.Mode != KeepLater {
		return nil
	}

	h, err := handlerOf[handler.Handler](p, r)
	if err != nil {
		return err
	}

	if err := p.call(ctx, a).Validate(ctx, h, r.Reversal.Validator, a.Object, a.File.WantText); err != nil {
		return fmt.Errorf("restore %s: %w; keel undo --force skips this check", a.Object, err)
	}

	return nil
}

// A restorer is a handler that can return objects other than files, such as packages, to an earlier state.
type restorer interface {
	handler.Handler
	handler.Restorer
}

// An object is an item that only its handler can revert, such as a package, together with the state
// to restore.
type object struct {
	id    handler.Claim
	state handler.ObjectState
	// isMissing is set if the object does not exist now.
	isMissing bool
	condition Condition
}

func statesOf(objects []object) (states []handler.ObjectState) {
	for _, o := range objects {
		states = append(states, o.state)
	}

	return states
}

func labelOf(objects []object) string {
	var labels []string
	for _, o := range objects {
		labels = append(labels, o.id.String())
	}

	return handler.Listed(labels)
}

// decideObjects plans the undo of items that only their handler can revert, such as packages. It
// stores in a which of them to restore or remove, and why any others must stay.
func (p *Plan) decideObjects(ctx context.Context, a *Action) error {
	a.Object = a.Record.Subject

	h, err := handlerOf[restorer](p, a.Record)
	if err != nil {
		return err
	}

	request := p.call(ctx, a).Request

	changed, err := a.changedObjects(ctx, h, request)
	if err != nil || len(changed) == 0 {
		return err
	}

	for _, o := range changed {
		a.Condition = max(a.Condition, o.condition)

		if reason := p.objection(o); reason != "" {
			a.Reason = o.id.String() + " is not reverted, because " + reason
		} else {
			a.objects = append(a.objects, o)
		}
	}

	if a.objects == nil {
		a.Object = labelOf(changed)
		a.decline(Keep, p.objection(changed[0]))

		return nil
	}

	a.Object = labelOf(a.objects)
	a.Partial = a.Reason != ""
	a.Verb = Restore

	if !slices.ContainsFunc(a.objects, func(o object) bool { return !o.state.Absent() }) {
		a.Verb = Remove
	}

	_, err = h.PreviewPrune(ctx, request, statesOf(a.objects))
	if kept, ok := errors.AsType[*handler.KeptError](err); ok {
		a.decline(Keep, kept.Reason)
		return nil
	}

	return err
}

// objection returns why o, such as a package, must not be reverted, or "" if it may be. One reason
// is that someone has changed it since Keel did.
func (p *Plan) objection(o object) string {
	switch {
	case o.condition == Modified && p.Mode.keepsLater():
		return changedSince
	case o.isMissing && p.Mode == Rollback:
		return "Keel has no copy of the package, and a rollback does not use the network"
	case o.state.Absent() && p.Mode == KeepLater && p.Needed != nil:
		return p.Needed(&host.UndoRecord{Subject: o.id.String()})
	default:
		return ""
	}
}

// changedObjects returns the packages, or similar items, that the action still has to revert
// because they are not in their original state.
func (a *Action) changedObjects(ctx context.Context, h restorer, request handler.Request) (changed []object, _ error) {
	seen := map[handler.Claim]bool{}
	left := map[string]string{}

	records := append([]*host.UndoRecord{a.Record}, a.later...)
	for _, r := range records {
		maps.Copy(left, r.Reversal.Left)
	}

	for _, r := range records {
		for _, state := range r.Reversal.Objects {
			request.Params = state

			now, err := h.Capture(ctx, request)
			if err != nil {
				return nil, err
			}

			for _, described := range handler.Describe(h, state).Objects {
				condition := Object{Before: state, Left: cmp.Or(left[described.ID.Name], now.Digest())}.Compare(now)

				if !seen[described.ID] && condition != Reverted {
					changed = append(changed, object{id: described.ID, state: state, isMissing: now.Absent(), condition: condition})
				}

				seen[described.ID] = true
			}
		}
	}

	return changed, nil
}

func (p *Plan) restoreObjects(ctx context.Context, a *Action) error {
	h, err := handlerOf[restorer](p, a.Record)
	if err == nil {
		err = h.Restore(ctx, p.call(ctx, a), statesOf(a.objects))
	}
	if err != nil {
		return fmt.Errorf("%s %s: %w", a.Verb, a.Object, err)
	}

	return nil
}

// RemovedPackages returns the names of the packages that the action removes.
func (a *Action) RemovedPackages() (names []string) {
	if a.Acts() {
		names = a.Transaction().Added()
	}

	for _, o := range a.objects {
		if a.Acts() && o.id.Kind == handler.KindPackage && o.state.Absent() {
			names = append(names, o.id.Name)
		}
	}

	return names
}

// leavesNewPackage reports whether this undo action concerns a newly installed package that it has
// not removed yet, or cannot remove.
func (a *Action) leavesNewPackage() bool {
	wasAbsent := func(state map[string]string) bool { return handler.ObjectState(state).Absent() }
	installs := func(r *host.UndoRecord) bool {
		return r.IsOfObjects() && slices.ContainsFunc(r.Reversal.Objects, wasAbsent)
	}

	return !a.finished && (a.Acts() || a.Stays()) && (installs(a.Record) || slices.ContainsFunc(a.later, installs))
}
