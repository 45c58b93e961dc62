package nodeconfig

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/nodeconfig/inventory"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/plugin"
)

// An edit can give a resource another identity, and a resource can move to another NodeConfig. Neither is a
// removal: pruning the old form would destroy what the new one stands for.

// hasVersions reports whether an entry is a command or an archive, whose identity changes with its version.
func hasVersions(e inventory.Entry) bool {
	return e.IsScript() || e.IsArchive()
}

func hasDefaultName(name, handlerName string) bool {
	return name != "" && baseName(name) == handlerName
}

// versionMatchers are the reasons to take an object for a version of an entry, the strongest first.
func versionMatchers() []func(o *object, e inventory.Entry) bool {
	return []func(o *object, e inventory.Entry) bool{
		func(o *object, e inventory.Entry) bool { return o.key == e.CurrentKey() },
		func(o *object, e inventory.Entry) bool { return o.IsScript() && o.Script == e.Script },
		func(o *object, e inventory.Entry) bool { return o.Undo != "" && o.Undo == e.Undo },
		(*object).hasPlaceOf,
		(*object).hasDirectoryOf,
	}
}

func (o *object) hasPlaceOf(e inventory.Entry) bool {
	isSameKind := o.IsScript() || o.hasDirectoryOf(e)
	return !e.Left && o.Resource == e.Resource && isSameKind
}

func (o *object) hasDirectoryOf(e inventory.Entry) bool {
	return !e.Left && o.IsArchive() && e.IsArchive() && o.Claim.In == e.Claim.In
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
func (c *Config) commandsOf(spec v1alpha1.NodeConfigSpec, handlers *plugin.Registry[handler.Handler]) map[string]string {
	commands := map[string]string{}

	for _, r := range spec.AllResources() {
		h, _ := handlers.Lookup(r.Type)
		if _, mayHaveScripts := h.(handler.Undoer); !mayHaveScripts || skipped(r) {
			continue
		}

		for _, o := range c.objects(r, handlers) {
			if o.IsScript() {
				commands[o.Script] = o.ID
			}
		}
	}

	return commands
}
