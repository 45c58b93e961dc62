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

// ValidateFirst lets a dry run validate the plan's first action. If that action restores a file, it runs the file's
// validate command. Later files are not validated, because their commands may depend on the actions before them.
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

	return handler.NewExecutor(p.Root, p.Tree.Foreign(), p.Run).WithUndo(p.recorder(a)).Call(ctx, spec)
}

// validate runs a file's validate command on the text that is about to be restored. It does so only for an undo that
// keeps later edits (mode KeepLater), because a rollback must not depend on a program. It also skips the original
// configuration of a package that the plan removes, which does not have to work.
func (p *Plan) validate(ctx context.Context, a *Action) error {
	r := a.Record

	hasValidator := r.Reversal != nil && r.Reversal.Validator != "" && a.File.WantText != nil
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

// An object is something that a restorer manages, such as a package, together with the state to restore.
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

// decideObjects decides an action on the objects of a handler, such as packages. It selects the objects that may be
// reverted, and then asks the handler whether it can revert them, in the same way as pruning does.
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

// objection returns the reason why an object must not be reverted, or "".
func (p *Plan) objection(o object) string {
	switch {
	case o.condition == Modified && p.Mode.keepsLater():
		return changedSince
	case o.isMissing && p.Mode == Rollback:
		return "a rollback never installs packages"
	case o.state.Absent() && p.Mode == KeepLater && p.Needed != nil:
		return p.Needed(&host.UndoRecord{Subject: o.id.String()})
	default:
		return ""
	}
}

// changedObjects returns the objects of an action that differ from their oldest recorded state.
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
	for _, o := range a.objects {
		if a.Acts() && o.id.Kind == handler.KindPackage && o.state.Absent() {
			names = append(names, o.id.Name)
		}
	}

	return names
}

// leavesNewPackage reports whether a package that the change installed is still there, because the action has not
// removed it yet or cannot remove it.
func (a *Action) leavesNewPackage() bool {
	wasAbsent := func(state map[string]string) bool { return handler.ObjectState(state).Absent() }
	installs := func(r *host.UndoRecord) bool {
		return r.IsOfObjects() && slices.ContainsFunc(r.Reversal.Objects, wasAbsent)
	}

	return !a.finished && (a.Acts() || a.Stays()) && (installs(a.Record) || slices.ContainsFunc(a.later, installs))
}
