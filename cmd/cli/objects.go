package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/tlspu/keel/cmd/cli/internal/config"
	"github.com/tlspu/keel/cmd/cli/internal/output"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
)

// Output formats specific to get.
const (
	formatWide = "wide"
	formatYAML = "yaml"
)

type getSettings struct {
	Output string `flag:"output" short:"o" usage:"output format" enum:"text|wide|yaml|json"`
}

func (a *app) getCommand(kinds objectKinds) *cobra.Command {
	kindSettings, structs := a.newKindSettings()
	s := &getSettings{Output: output.FormatText}

	cmd := &cobra.Command{
		Use:     "get [" + strings.Join(kinds.names(), "|") + "] [NAME] [flags]",
		Short:   "List or show objects managed by an agent",
		Example: "  keel get jails\n  keel get services web -o yaml --context-file operator.json",

		SuggestFor: []string{"list", "ls", "ps", "status", "describe"},
		Long: `List the objects of a kind, or show one by name. The kind defaults to the first
one in the usage line. Use -o yaml or -o json for the full objects.`,
		Args:                  cobra.MaximumNArgs(2),
		DisableFlagsInUseLine: true,
	}

	cmd.ValidArgsFunction = a.completeObjects(kinds, kindSettings, structs)

	run := func(cmd *cobra.Command, args []string) error {
		args = splitRefs(args)
		if err := a.rejectExternalKind("get", args); err != nil {
			return err
		}

		kind, name, err := kinds.parse(args)
		if err != nil {
			return err
		}

		env := a.env(a.log())
		env.Note = a.warn
		env.Settings = kindSettings[kind.Name]

		return a.runReadOnly(cmd.Context(), func(ctx context.Context) error {
			found, err := kind.Get(ctx, env, name)
			if err != nil {
				return err
			}

			return a.printListing(found, s.Output)
		})
	}

	return a.withSettings(cmd, "get", run, append([]any{s}, structs...)...)
}

// printListing prints objects.
func (a *app) printListing(found plugin.Listing, form string) error {
	switch form {
	case formatYAML:
		return report.WriteYAML(a.out, found.Object)
	case output.FormatJSON:
		return report.WriteJSON(a.out, found.Object)
	}

	rows := make([][]string, len(found.Rows))
	for i, row := range found.Rows {
		for column, cell := range row {
			if form == formatWide || !slices.Contains(found.Wide, found.Rows[0][column]) {
				rows[i] = append(rows[i], output.OrDash(cell))
			}
		}
	}

	return report.WriteTable(a.out, rows)
}

func (a *app) deleteCommand(kinds objectKinds) *cobra.Command {
	kindSettings, structs := a.newKindSettings()
	s := &documentSettings{}

	cmd := &cobra.Command{
		Use:     "delete (-f FILE|DIR|- | " + strings.Join(kinds.names(), "|") + " NAME...) [flags]",
		Short:   "Delete objects managed by an agent",
		Example: "  keel delete jails web",

		SuggestFor: []string{"destroy", "remove", "rm"},
		Long: `Delete objects by name, or those declared in the given documents. Only the kind
and name of a document are used. Each object is reported as "deleted" or "error".
A single name needs no kind if only one object has it.`,
		Args:                  cobra.ArbitraryArgs,
		DisableFlagsInUseLine: true,
	}

	cmd.ValidArgsFunction = a.completeObjects(kinds, kindSettings, structs)

	run := func(cmd *cobra.Command, args []string) error {
		args = splitRefs(args)
		if err := a.rejectExternalKind("delete", args); err != nil {
			return err
		}

		var objects []object
		var err error

		switch {
		case len(s.Files) == 0:
			objects, err = a.namedObjects(cmd.Context(), kinds, args, kindSettings)
		case len(args) == 0:
			objects, err = a.declaredObjects(cmd.Context(), kinds, s.Files)
		default:
			err = usagef("-f and object names are mutually exclusive")
		}

		if err != nil {
			return err
		}

		return a.delete(cmd.Context(), objects, kindSettings)
	}

	return a.withSettings(cmd, "delete", run, append([]any{s}, structs...)...)
}

// declaredObjects returns the objects that the documents in files declare.
func (a *app) declaredObjects(ctx context.Context, kinds objectKinds, files []string) ([]object, error) {
	docs, err := a.readDocuments(ctx, files)
	if err != nil {
		return nil, err
	}

	return kinds.declared(docs), nil
}

// namedObjects returns the objects in the arguments KIND NAME..., or in a single NAME.
func (a *app) namedObjects(
	ctx context.Context,
	kinds objectKinds,
	args []string,
	settings map[string]any,
) ([]object, error) {
	onlyName := len(args) == 1 && args[0] != "" && !slices.ContainsFunc(a.allKinds(), hasName(args[0]))
	if onlyName {
		found, err := a.findObject(ctx, kinds, args[0], settings)

		return []object{found}, err
	}

	if len(args) < 2 {
		return nil, usagef("specify a kind and a name, or documents with -f")
	}

	for _, kind := range a.allKinds() {
		if kind.DeletedBy != "" && hasName(args[0])(kind) {
			return nil, usagef("kind %q has its own command: use keel %s", args[0], kind.DeletedBy)
		}
	}

	kind, _, err := kinds.parse(args)
	if err != nil {
		return nil, err
	}

	var objects []object
	for _, name := range args[1:] {
		objects = append(objects, object{kind: kind, name: name})
	}

	return objects, nil
}

// An object identifies something to delete, or holds the error from its document.
type object struct {
	kind plugin.Kind
	name string
	err  drift.Result
}

func (o object) id() string { return strings.ToLower(o.kind.Name) + "/" + o.name }

// findObject returns the only object with a name. A failed query is an error, because it could
// hide a second one.
func (a *app) findObject(ctx context.Context, kinds objectKinds, name string, settings map[string]any) (object, error) {
	env := a.env(a.log())
	var found []object
	for _, kind := range kinds {
		env.Settings = settings[kind.Name]
		_, err := kind.Get(ctx, env, name)

		switch codeOf(err) {
		case 0:
			found = append(found, object{kind: kind, name: name})
		case report.ExitNotFound:
		case report.ExitUsage: // the flags may exclude a kind
		default:
			return object{}, err
		}
	}

	switch len(found) {
	case 0:
		return object{kind: kinds[0], name: name}, nil // whose Delete reports that
	case 1:
		return found[0], nil
	}

	return object{}, usagef("%q is ambiguous: specify %s or %s", name, found[0].id(), found[1].id())
}

// delete deletes objects, one after another.
func (a *app) delete(ctx context.Context, objects []object, settings map[string]any) error {
	env := a.env(a.log())
	env.Note = a.warn
	results := report.Results{Out: a.out, Deleting: true}

	for _, o := range objects {
		switch {
		case o.err.Err != nil:
			results.Add(o.err)
		case ctx.Err() != nil:
			results.NotStarted(o.id())
		default:
			env.Settings = settings[o.kind.Name]
			err := o.kind.Delete(ctx, env, o.name)
			results.Add(drift.Result{Target: o.id(), Changed: err == nil, Err: err})
		}
	}

	if ctx.Err() != nil {
		return ctx.Err()
	}

	return silentExit(results.Code())
}

// objectKinds are the kinds that get or delete can be used with.
type objectKinds []plugin.Kind

func (a *app) objects(with func(plugin.Kind) bool) objectKinds {
	return slices.DeleteFunc(a.allKinds(), func(k plugin.Kind) bool { return !with(k) })
}

func (l objectKinds) names() []string {
	names := make([]string, len(l))
	for i, k := range l {
		names[i] = k.Plural
	}

	return names
}

// hasName returns a predicate that matches a kind by its singular or plural name.
func hasName(name string) func(plugin.Kind) bool {
	return func(k plugin.Kind) bool {
		return strings.EqualFold(name, k.Plural) || strings.EqualFold(name, k.Name)
	}
}

// rejectExternalKind returns an error if the arguments [KIND] [NAME...] name a kind whose objects
// another program gets and deletes.
func (a *app) rejectExternalKind(verb string, args []string) error {
	if len(args) == 0 {
		return nil
	}

	kinds := a.objects(func(k plugin.Kind) bool { return k.ManagedBy != "" })
	if at := slices.IndexFunc(kinds, hasName(args[0])); at >= 0 {
		return usagef("%s live %s %s %s", kinds[at].Plural, kinds[at].ManagedBy, verb, kinds[at].Plural)
	}

	return nil
}

// parse parses the arguments [KIND] [NAME...], and returns the first name. A single argument
// that is no kind is the name of an object of the first kind. l must not be empty.
func (l objectKinds) parse(args []string) (kind plugin.Kind, name string, err error) {
	if len(args) == 0 {
		return l[0], "", nil
	}

	at := slices.IndexFunc(l, hasName(args[0]))
	switch {
	case at >= 0 && len(args) > 1:
		return l[at], args[1], nil
	case at >= 0:
		return l[at], "", nil
	case len(args) == 1:
		return l[0], args[0], nil
	}

	return kind, "", &usageError{plugin.Unknown("kind", args[0], l.names())}
}

// splitRefs turns "KIND/A KIND/B" into "KIND A B". It leaves other arguments unchanged.
func splitRefs(args []string) []string {
	var split []string
	for _, arg := range args {
		kind, name, ok := strings.Cut(arg, "/")
		if split == nil {
			split = []string{kind}
		}
		if !ok || kind != split[0] {
			return args
		}

		split = append(split, name)
	}

	return split
}

// declared returns the objects that documents declare.
func (l objectKinds) declared(docs []document) []object {
	objects := make([]object, len(docs))

	for i, d := range docs {
		found, err := l.declaredBy(d)
		if err != nil {
			found.err = drift.Result{Target: d.doc.Source, Err: err}
		}

		objects[i] = found
	}

	// What is applied first is deleted last, because the others refer to it.
	slices.SortStableFunc(objects, func(a, b object) int { return cmp.Compare(b.kind.Order, a.kind.Order) })

	return objects
}

func (l objectKinds) declaredBy(d document) (object, error) {
	if d.err != nil {
		return object{}, exitWith(d.code, d.err)
	}

	index := slices.IndexFunc(l, d.is)
	if index < 0 {
		supported := strings.Join(l.names(), ", ")

		return object{}, fmt.Errorf("kind %s does not support delete; supported kinds: %s", d.kind, supported)
	}

	name := d.doc.Value.Get("metadata").Get("name")
	if name == nil || name.Text == "" {
		return object{}, exitWith(report.ExitInvalid, errors.New("metadata.name: is missing"))
	}

	return object{kind: l[index], name: name.Text}, nil
}

// completeObjects provides shell completion for kinds and object names.
func (a *app) completeObjects(kinds objectKinds, settings map[string]any, structs []any) cobra.CompletionFunc {
	return a.completion(func(ctx context.Context, args []string) []string {
		if len(args) == 0 {
			return kinds.names()
		}

		kind, name, err := kinds.parse(args)
		if err != nil || name != "" || kind.Get == nil {
			return nil
		}

		env := a.env(slog.New(slog.DiscardHandler))
		env.Settings = settings[kind.Name]

		found, err := kind.Get(ctx, env, "")
		if err != nil {
			return nil
		}

		return found.Names()
	}, structs...)
}

// completionTimeout bounds the requests made for shell completion.
const completionTimeout = 2 * time.Second

// completion returns the function of a command that completes arguments with the values
// from find. The settings in structs are filled in before. It does not complete files.
func (a *app) completion(find func(ctx context.Context, args []string) []string, structs ...any) cobra.CompletionFunc {
	return func(cmd *cobra.Command, args []string, _ string) ([]string, cobra.ShellCompDirective) {
		ctx, cancel := context.WithTimeout(cmd.Context(), completionTimeout)
		defer cancel()

		section := cmd.Annotations[config.AnnotationSection]
		if err := a.load(ctx, cmd, section, config.SettingsOf(section, structs...)); err != nil {
			return nil, cobra.ShellCompDirectiveNoFileComp
		}

		return find(ctx, args), cobra.ShellCompDirectiveNoFileComp
	}
}
