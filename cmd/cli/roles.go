package cli

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/spf13/cobra"

	"github.com/tlspu/keel/core/plugin"
)

// candidate is a role and its backend.
type candidate struct {
	backend string
	role    plugin.Command
}

// addRoles adds a subcommand for each role of the backends. A role with several words
// is nested: "spec apply" is apply below spec.
func (a *app) addRoles(root *cobra.Command) {
	roles := map[string][]candidate{}
	var order []string
	for _, name := range a.set.Backends.Names() {
		backend, _ := a.set.Backends.Lookup(name) // it was just listed
		for _, role := range backend.Commands {
			if roles[role.Name] == nil {
				order = append(order, role.Name)
			}
			roles[role.Name] = append(roles[role.Name], candidate{name, role})
		}
	}
	slices.Sort(order) // parents before children
	for _, name := range order {
		words := strings.Fields(name)
		parent := root
		for _, word := range words[:len(words)-1] {
			parent = child(parent, word, roles[name][0].backend)
		}
		last := words[len(words)-1]
		for _, sub := range parent.Commands() {
			if sub.Name() == last {
				panic(fmt.Sprintf("cli: role %q: the name of another command", name))
			}
		}
		parent.AddCommand(a.roleCommand(last, roles[name]))
	}
}

// child returns the command word below parent, and creates it for backend if missing.
func child(parent *cobra.Command, word, backend string) *cobra.Command {
	for _, sub := range parent.Commands() {
		if sub.Name() == word {
			return sub
		}
	}
	sub := &cobra.Command{Use: word + " COMMAND", Short: "Commands of backend " + backend, DisableFlagsInUseLine: true}
	parent.AddCommand(sub)
	return sub
}

// roleCommand returns the subcommand for a role. If several backends have it, one is
// selected before flags are parsed, because the flags depend on it.
func (a *app) roleCommand(name string, candidates []candidate) *cobra.Command {
	chosen, err := a.choose(candidates)
	cmd := &cobra.Command{Use: name, Short: sentence(chosen.role.Summary), Long: chosen.role.Long, Example: chosen.role.Example, DisableFlagsInUseLine: true}
	logging := &logSettings{Format: cmp.Or(chosen.role.LogFormat, "text"), Level: "info"}
	var settings any
	if chosen.role.Settings != nil {
		settings = chosen.role.Settings()
	}
	run := func(cmd *cobra.Command, args []string) error {
		if err != nil {
			return &usageError{err}
		}
		env := a.env(logging.logger(a.err))
		env.Args = args
		if m, ok := settings.(plugin.HostSettings); ok {
			root, execMode := m.Host()
			var err error
			if env, err = a.reach(env, rootFlag(settings, root), root, execMode, false); err != nil {
				return err
			}
		}
		return chosen.role.Run(cmd.Context(), env, settings)
	}
	a.withSettings(cmd, section(chosen.role.Name), run, settings, logging)
	if complete := chosen.role.Complete; complete != nil {
		cmd.ValidArgsFunction = a.completion(func(ctx context.Context, args []string) []string {
			if len(args) > 0 {
				return nil
			}
			return complete(ctx, a.env(slog.New(slog.DiscardHandler)), settings)
		}, settings)
	}
	cmd.Use += " [flags]"
	cmd.Args = noArgs
	if chosen.role.Args != "" {
		cmd.Use, cmd.Args = name+" "+chosen.role.Args+" [flags]", cobra.ArbitraryArgs
		if strings.Contains(chosen.role.Args, " -- ") { // no flag is behind it
			cmd.Use = name + " [flags] " + chosen.role.Args
		}
	}
	if standard := defaultBackend(candidates); standard != "" {
		names := backendNames(candidates)
		usage := "kind of machine (" + strings.Join(names, ", ") + ")"
		if !slices.Contains(names, standard) {
			usage += "; " + standard + " is not in this version"
		}
		cmd.Flags().String("backend", standard, usage)
	}
	return cmd
}

// rootFlag returns the flag whose value is the machine's root.
func rootFlag(settings any, root string) string {
	for _, s := range settingsOf("", settings) {
		if value, ok := s.value.Interface().(string); ok && value == root && strings.HasSuffix(s.name, "root") {
			return s.name
		}
	}
	return "root"
}

// sentence capitalises a summary.
func sentence(summary string) string {
	r, size := utf8.DecodeRuneInString(summary)
	return string(unicode.ToUpper(r)) + summary[size:]
}

// defaultBackend returns the default of --backend, or "" if there is nothing to choose.
func defaultBackend(candidates []candidate) string {
	for _, c := range candidates {
		if c.role.DefaultBackend != "" {
			return c.role.DefaultBackend
		}
	}
	if len(candidates) == 1 {
		return ""
	}
	return candidates[0].backend
}

// choose returns the backend in --backend, or the default one. With an error it returns
// another one, for help and flags.
func (a *app) choose(candidates []candidate) (candidate, error) {
	standard := defaultBackend(candidates)
	if standard == "" {
		return candidates[0], nil
	}
	name := standard
	for i, arg := range a.args {
		if arg == "--" {
			break
		}
		if value, ok := strings.CutPrefix(arg, "--backend="); ok {
			name = value
		} else if arg == "--backend" && i+1 < len(a.args) {
			name = a.args[i+1]
		}
	}
	for _, c := range candidates {
		if c.backend == name {
			return c, nil
		}
	}
	names := backendNames(candidates)
	if name == standard {
		return candidates[0], fmt.Errorf("%s of backend %s, the default, is not in this version: use --backend=%s",
			candidates[0].role.Name, name, strings.Join(names, " or --backend="))
	}
	return candidates[0], plugin.Unknown("backend", name, names)
}

func backendNames(candidates []candidate) []string {
	names := make([]string, len(candidates))
	for i, c := range candidates {
		names[i] = c.backend
	}
	return names
}
