package nodeconfig

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/nodeconfig/claims"
	"github.com/tlspu/keel/backends/nodeconfig/inventory"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/plugin"
)

// An edit can give a resource another identity, and a resource can move to another NodeConfig. Neither is a
// removal: pruning the old form would destroy what the new one stands for.

// hasVersions reports whether an entry is a command or an archive, whose identity changes with its version.
func hasVersions(e inventory.Entry) bool {
	return e.Script != "" || claims.IsArchive(e.Claims)
}

func hasDefaultName(name, handlerName string) bool {
	return name != "" && baseName(name) == handlerName
}

// versionMatchers are the reasons to take an object for a version of an entry, the strongest first.
func versionMatchers() []func(o *object, e inventory.Entry) bool {
	return []func(o *object, e inventory.Entry) bool{
		func(o *object, e inventory.Entry) bool { return o.key == e.CurrentKey() },
		func(o *object, e inventory.Entry) bool { return o.Script != "" && o.Script == e.Script },
		func(o *object, e inventory.Entry) bool { return o.Undo != "" && o.Undo == e.Undo },
		(*object).hasPlaceOf,
		(*object).hasDirectoryOf,
	}
}

func (o *object) hasPlaceOf(e inventory.Entry) bool {
	isSameKind := o.Script != "" || o.hasDirectoryOf(e)
	return !e.Left && o.Resource == e.Resource && isSameKind
}

func (o *object) hasDirectoryOf(e inventory.Entry) bool {
	return !e.Left && claims.IsArchive(o.Claims) && claims.IsArchive(e.Claims) && o.Claims[0] == e.Claims[0]
}

// findPredecessors gives each declared command and archive the ID, and so the history, of its earlier version.
func (l *ledger) findPredecessors() {
	var open []*object

	for i := range l.declared {
		if o := &l.declared[i]; hasVersions(o.Entry) {
			open = append(open, o)
		}
	}

	taken := map[string]string{} // IDs by key; commands with the same guard are one object
	free := slices.Clone(l.list.Entries)

	for _, matches := range versionMatchers() {
		for _, o := range open {
			i := slices.IndexFunc(free, func(e inventory.Entry) bool {
				return e.Handler == o.Handler && matches(o, e)
			})

			if i < 0 || taken[o.key] != "" {
				continue
			}

			taken[o.key] = free[i].ID
			o.displaces = o.isUnrelatedTo(free[i])
			free = slices.Delete(free, i, i+1)
		}
	}

	for _, o := range open {
		o.ID = cmp.Or(taken[o.key], o.key)

		// An earlier version may have passed this ID on.
		for taken[o.key] == "" && l.list.Find(o.ID) != nil {
			o.ID = inventory.ID(o.ID)
		}

		o.Key = ""
		if o.ID != o.key {
			o.Key = o.key
		}
	}
}

// isUnrelatedTo reports whether a command has only its name or position in common with an entry.
func (o *object) isUnrelatedTo(e inventory.Entry) bool {
	sameGuard := o.key == e.CurrentKey()
	sameUndo := o.Undo != "" && o.Undo == e.Undo

	return !sameGuard && !sameUndo && o.Script != e.Script
}

// forgetDisplaced drops the histories of commands that may or may not be earlier versions. Their undo could
// destroy the effect of the new one, and the new undo must not run unless the new command has.
func (l *ledger) forgetDisplaced(ctx context.Context) error {
	for _, o := range l.declared {
		if !o.displaces {
			continue
		}

		earlier := *l.list.Find(o.ID)
		if earlier.Undo != "" {
			l.note(fmt.Sprintf("%s takes the place of another, whose undo does not run", o.Label))
		}

		earlier.Pruned = false

		if err := l.forget(ctx, earlier); err != nil {
			return err
		}
	}

	return nil
}

// idOf returns the ID that findPredecessors has given to an object.
func (l *ledger) idOf(o object) string {
	if i := slices.IndexFunc(l.declared, func(other object) bool { return other.key == o.key }); i >= 0 {
		return l.declared[i].ID
	}

	return o.ID
}

// commandsOf returns claims.Claimant.Commands.
func (c *Config) commandsOf(
	spec v1alpha1.NodeConfigSpec,
	handlers *plugin.Registry[handler.Handler],
) (commands map[string]string) {
	for _, r := range spec.AllResources() {
		h, _ := handlers.Lookup(r.Type)
		if _, isCommand := h.(handler.Undoer); !isCommand || skipped(r) {
			continue
		}

		all, _ := claims.Of(h, r.Params)

		o := object{handler: h, params: r.Params}
		o.Resource = r.Name
		o.Claims = claims.Identity(all)
		o.Follower = len(watches(h, r.Params)) > 0
		o.identify(c)

		if commands == nil {
			commands = map[string]string{}
		}

		commands[o.Script] = o.ID
	}

	return commands
}

// leaveToSuccessor returns nil unless a NodeConfig declares an object under another identity.
func (l *ledger) leaveToSuccessor(
	ctx context.Context,
	others *claims.Registry,
	e inventory.Entry,
	o *inventory.Object,
) (*inventory.Restoration, error) {
	if !o.Changed() {
		return nil, nil
	}
	if e.Script == "" {
		return l.leavePart(ctx, others, e, o)
	}

	holder, successor := others.Runner(e.Script)
	if holder == "" {
		return nil, nil
	}

	list, err := l.store.Load(FileName(holder))
	if err != nil {
		return nil, fmt.Errorf("read the inventory: %w", err)
	}

	successor = cmp.Or(claimantOf(list).Commands[e.Script], successor)

	// What it has derived from the pruned files must still go.
	if e.Follower && len(e.Claims) == 0 {
		return o.Repeat(e.Label, successor), nil
	}

	return o.LeaveTo(e.Label, holder, successor), nil
}

// leavePart is leaveToSuccessor for a part of a file. One that Keel has changed already is no successor:
// each of the two has its own edit.
func (l *ledger) leavePart(
	ctx context.Context,
	others *claims.Registry,
	e inventory.Entry,
	o *inventory.Object,
) (*inventory.Restoration, error) {
	spec, err := l.spec(e)

	overlapper, ok := spec.Handler.(handler.Overlapper)
	if !ok || !e.IsPart() {
		return nil, err
	}

	file, _ := claims.CutFile(e.Claims[0])
	request := l.host.Handlers.Request(spec)

	for _, part := range others.Parts(file) {
		overlaps, err := overlapper.Overlaps(request, file, e.Claims[1], part.Identity[1], o.EditedLines())
		if err != nil {
			return nil, err
		}

		id := inventory.ID(part.Identity...)
		if !overlaps || l.hasDrift(ctx, id) {
			continue
		}

		successor, err := l.store.Object(id, spec.Handler, request)
		if err != nil {
			return nil, err
		}
		if !successor.Changed() {
			return o.LeaveTo(e.Label, part.Holder, id), nil
		}
	}

	return nil, nil
}

// hasDrift reports whether the NodeConfig itself declares an object, and has yet to change it. Its predecessor
// may be in the way.
func (l *ledger) hasDrift(ctx context.Context, id string) bool {
	i := slices.IndexFunc(l.declared, func(o object) bool { return o.ID == id })
	if i < 0 {
		return false
	}

	spec := handler.Spec{ID: l.config.Name, Handler: l.declared[i].handler, Params: l.declared[i].params}
	res := drift.Check(ctx, l.host.Handlers.Target(spec))

	return res.Err != nil || !res.Before.InSync()
}
