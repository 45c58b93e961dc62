package cli

import (
	"context"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/report"
)

func (a *app) deleteCommand(kinds objectKinds) *cobra.Command {
	kindSettings, structs := a.catalog().newKindSettings()
	d := deleter{app: a, kinds: kinds, settings: kindSettings}
	s := &documentSettings{}

	cmd := &cobra.Command{
		Use:   "delete (-f FILE|DIR|- | " + strings.Join(kinds.names(), "|") + " NAME...) [flags]",
		Short: "Delete objects managed by an agent",
		Example: `  # Delete the jail named web
  keel delete jails web`,

		SuggestFor: []string{"destroy", "remove", "rm"},
		Long: `Delete objects by name, or delete the objects that the given documents declare.
Keel uses only the kind and the name of each document. Each object is reported
as "deleted" or "error".

When you delete a single object, you can omit the kind, unless objects of
several kinds have that name.`,
		Args:                  cobra.ArbitraryArgs,
		DisableFlagsInUseLine: true,
	}

	cmd.ValidArgsFunction = a.completeObjects(kinds, kindSettings, structs)

	run := func(cmd *cobra.Command, args []string) error {
		args = splitRefs(args)
		if err := a.catalog().rejectExternalKind("delete", args); err != nil {
			return err
		}

		var objects []object
		var err error

		switch {
		case len(s.Files) == 0:
			objects, err = d.namedObjects(cmd.Context(), args)
		case len(args) == 0:
			objects, err = d.declaredObjects(cmd.Context(), s.Files)
		default:
			err = usagef("-f and object names are mutually exclusive: specify either documents or names")
		}

		if err != nil {
			return err
		}

		return d.delete(cmd.Context(), objects)
	}

	return a.withSettings(cmd, "delete", run, append([]any{s}, structs...)...)
}

// A deleter implements keel delete. It finds the objects that the command line names, and deletes them.
type deleter struct {
	app      *app
	kinds    objectKinds
	settings map[string]any // the settings of each kind, by name
}

// declaredObjects returns the objects that the documents in the given files declare.
func (d deleter) declaredObjects(ctx context.Context, files []string) ([]object, error) {
	docs, err := d.app.documents().read(ctx, files)
	if err != nil {
		return nil, err
	}

	return d.kinds.declared(docs), d.app.checkBindings(docs)
}

// namedObjects returns the objects that the arguments name. The arguments are either KIND NAME... or a single NAME.
func (d deleter) namedObjects(ctx context.Context, args []string) ([]object, error) {
	onlyName := len(args) == 1 && args[0] != "" && !slices.ContainsFunc(d.app.catalog().allKinds(), hasName(args[0]))
	if onlyName {
		found, err := d.findObject(ctx, args[0])

		return []object{found}, err
	}

	if len(args) < 2 {
		return nil, usagef("specify a kind and a name, or documents with -f")
	}

	for _, kind := range d.app.catalog().allKinds() {
		if kind.DeletedBy != "" && hasName(args[0])(kind) {
			return nil, usagef("kind %q is deleted with a separate command: use keel %s", args[0], kind.DeletedBy)
		}
	}

	kind, _, err := d.kinds.parse(args)
	if err != nil {
		return nil, err
	}

	var objects []object
	for _, name := range args[1:] {
		objects = append(objects, object{kind: kind, name: name})
	}

	return objects, nil
}

// findObject searches all kinds for the object with the given name, and fails if more than one kind has such an object.
// It also fails if a query fails, because that kind could have a second object with the name.
func (d deleter) findObject(ctx context.Context, name string) (object, error) {
	env := d.app.env(d.app.log())
	var found []object
	for _, kind := range d.kinds {
		env.Settings = d.settings[kind.Name]
		_, err := kind.Get(ctx, env, name)

		switch codeOf(err) {
		case 0:
			found = append(found, object{kind: kind, name: name})
		case report.ExitNotFound:
		case report.ExitUsage: // this kind is not available with the given flags
		default:
			return object{}, err
		}
	}

	switch len(found) {
	case 0:
		return object{kind: d.kinds[0], name: name}, nil // that kind's Delete reports that the object is missing
	case 1:
		return found[0], nil
	}

	return object{}, usagef("%q is ambiguous: specify %s or %s", name, found[0].id(), found[1].id())
}

// delete deletes objects, one after another.
func (d deleter) delete(ctx context.Context, objects []object) error {
	env := d.app.env(d.app.log())
	env.Note = d.app.warn
	results := report.Results{Out: d.app.out, Deleting: true}

	for _, o := range objects {
		switch {
		case o.err.Err != nil:
			results.Add(o.err)
		case ctx.Err() != nil:
			results.NotStarted(o.id())
		default:
			env.Settings = d.settings[o.kind.Name]
			err := o.kind.Delete(ctx, env, o.name)
			results.Add(drift.Result{Target: o.id(), Changed: err == nil, Err: err})
		}
	}

	if ctx.Err() != nil {
		return ctx.Err()
	}

	return silentExit(results.Code())
}
