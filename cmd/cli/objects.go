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
	kindSettings, structs := a.catalog().newKindSettings()
	s := &getSettings{Output: output.FormatText}

	cmd := &cobra.Command{
		Use:   "get [" + strings.Join(kinds.names(), "|") + "] [NAME] [flags]",
		Short: "List or show objects managed by an agent",
		Example: `  # As root on a host with a jail agent, list the jails
  keel get jails

  # With the context file operator.json, print the Service named web
  keel get services web -o yaml --context-file operator.json`,

		SuggestFor: []string{"list", "ls", "ps", "status", "describe"},
		Long: `List the objects of a kind, or show one object by name.

If you omit the kind, Keel uses the first kind in the usage line. If that kind
has no object with the given name, Keel searches the other kinds of documents.
Use -o yaml or -o json to print the complete objects.`,
		Args:                  cobra.MaximumNArgs(2),
		DisableFlagsInUseLine: true,
	}

	cmd.ValidArgsFunction = a.completeObjects(kinds, kindSettings, structs)

	run := func(cmd *cobra.Command, args []string) error {
		args = splitRefs(args)
		if err := a.catalog().rejectExternalKind("get", args); err != nil {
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

			// The user has given a name without a kind. If the default kind has no such object, try the other kinds,
			// such as Service.
			isBareName := len(args) == 1 && name != ""
			exit, _ := errors.AsType[*report.ExitError](err)

			if isBareName && exit != nil && exit.Code == report.ExitNotFound {
				if other, exists := kinds[1:].find(ctx, env, kindSettings, name); exists {
					return a.printListing(other, s.Output)
				}
			}

			if err != nil {
				return err
			}

			return a.printListing(found, s.Output)
		})
	}

	return a.withSettings(cmd, "get", run, append([]any{s}, structs...)...)
}

// find looks for the object with the given name in each kind that has documents, and returns the first match. It skips
// a kind whose query fails, as the query for Services does on a single host.
func (o objectKinds) find(
	ctx context.Context, env plugin.Env, kindSettings map[string]any, name string,
) (found plugin.Listing, exists bool) {
	for _, kind := range o {
		if kind.Validate == nil {
			continue
		}

		env.Settings = kindSettings[kind.Name]

		if found, err := kind.Get(ctx, env, name); err == nil {
			return found, true
		}
	}

	return plugin.Listing{}, false
}

// printListing prints the result of keel get as YAML, as JSON or as a table. Only -o wide includes the columns in
// found.Wide.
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

// An object is the kind and name of something that keel delete should delete. If the document that
// declares it is invalid, err is set instead.
type object struct {
	kind plugin.Kind
	name string
	err  drift.Result
}

func (o object) id() string { return strings.ToLower(o.kind.Name) + "/" + o.name }

// objectKinds are the kinds that get or delete can be used with.
type objectKinds []plugin.Kind

func (o objectKinds) names() []string {
	names := make([]string, len(o))
	for i, k := range o {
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

// parse parses the arguments [KIND] [NAME...], and returns the kind and the first name. The default kind is the first
// in the list, so the list must not be empty. A single argument that is not a kind is taken as the name of an object of
// the default kind.
func (o objectKinds) parse(args []string) (kind plugin.Kind, name string, err error) {
	if len(args) == 0 {
		return o[0], "", nil
	}

	at := slices.IndexFunc(o, hasName(args[0]))
	switch {
	case at >= 0 && len(args) > 1:
		return o[at], args[1], nil
	case at >= 0:
		return o[at], "", nil
	case len(args) == 1:
		return o[0], args[0], nil
	}

	return kind, "", &usageError{plugin.Unknown("kind", args[0], o.names())}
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

// declared returns the objects that the given documents declare.
func (o objectKinds) declared(docs []document) []object {
	objects := make([]object, len(docs))

	for i, d := range docs {
		found, err := o.declaredBy(d)
		if err != nil {
			found.err = drift.Result{Target: d.doc.Source, Err: err}
		}

		objects[i] = found
	}

	// Delete in the reverse order of apply, because objects that are applied later refer to the earlier ones.
	slices.SortStableFunc(objects, func(a, b object) int { return cmp.Compare(b.kind.Order, a.kind.Order) })

	return objects
}

func (o objectKinds) declaredBy(d document) (object, error) {
	if d.err != nil {
		return object{}, exitWith(d.code, d.err)
	}

	index := slices.IndexFunc(o, d.is)
	if index < 0 {
		supported := strings.Join(o.names(), ", ")

		return object{}, fmt.Errorf("kind %s does not support delete; supported kinds: %s", d.kind, supported)
	}

	name := d.doc.Value.Get("metadata").Get("name")
	if name == nil || name.Text == "" {
		return object{}, exitWith(report.ExitInvalid, errors.New("metadata.name: is missing"))
	}

	return object{kind: o[index], name: name.Text}, nil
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

// completion returns a shell completion function that offers the values from the given callback, and no file names.
// Before it runs the callback, the function loads the command's settings into the given structs.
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
