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

	"github.com/tlspu/keel/cmd/cli/internal/config"
	"github.com/tlspu/keel/core/plugin"
)

// candidate is one backend's implementation of a command.
type candidate struct {
	backend string
	title   string
	command plugin.Command
}

// addBackendCommands registers the backends' commands. Multi-word names such as "spec
// apply" become nested commands.
func (a *app) addBackendCommands(root *cobra.Command) {
	commands := map[string][]candidate{}
	var order []string
	for _, name := range a.set.Backends.Names() {
		backend, _ := a.set.Backends.Lookup(name) // the name comes from Names
		for _, c := range backend.Commands {
			if commands[c.Name] == nil {
				order = append(order, c.Name)
			}
			commands[c.Name] = append(commands[c.Name], candidate{name, cmp.Or(backend.Title, name), c})
		}
	}
	slices.Sort(order) // parents before children
	for _, name := range order {
		words := strings.Fields(name)
		parent := root
		for _, word := range words[:len(words)-1] {
			parent = child(parent, word, commands[name][0].backend)
		}
		last := words[len(words)-1]
		for _, sub := range parent.Commands() {
			if sub.Name() == last {
				panic(fmt.Sprintf("cli: duplicate command %q", name))
			}
		}
		parent.AddCommand(a.backendCommand(last, commands[name]))
		switch top := child(root, words[0], ""); {
		case len(commands[name]) > 1:
			setGroup(top, clustersGroup)
		case top.GroupID == "":
			setGroup(top, commands[name][0].title)
		}
	}
}

// child returns the named subcommand of parent, creating it if necessary.
func child(parent *cobra.Command, word, backend string) *cobra.Command {
	for _, sub := range parent.Commands() {
		if sub.Name() == word {
			return sub
		}
	}
	sub := &cobra.Command{Use: word + " COMMAND", Short: "Manage " + backend + " " + word + "s", DisableFlagsInUseLine: true}
	parent.AddCommand(sub)
	return sub
}

// backendCommand builds a cobra command. If several backends implement it, the backend is
// selected before flag parsing because it determines the flags.
func (a *app) backendCommand(name string, candidates []candidate) *cobra.Command {
	chosen, err := a.selectBackend(candidates)
	cmd := &cobra.Command{Use: name, Short: capitalize(chosen.command.Summary), Long: chosen.command.Long, Example: chosen.command.Example, DisableFlagsInUseLine: true}
	logging := &logSettings{Format: cmp.Or(chosen.command.LogFormat, "text"), Level: "info"}
	var settings any
	if chosen.command.Settings != nil {
		settings = chosen.command.Settings()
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
			if env, err = a.withHost(env, config.RootFlag(settings, root), root, execMode, false); err != nil {
				return err
			}
		}
		return chosen.command.Run(cmd.Context(), env, settings)
	}
	a.withSettings(cmd, section(chosen.command.Name), run, settings, logging)
	if complete := chosen.command.Complete; complete != nil {
		cmd.ValidArgsFunction = a.completion(func(ctx context.Context, args []string) []string {
			if len(args) > 0 {
				return nil
			}
			return complete(ctx, a.env(slog.New(slog.DiscardHandler)), settings)
		}, settings)
	}
	cmd.Use += " [flags]"
	cmd.Args = noArgs
	if chosen.command.Args != "" {
		cmd.Use, cmd.Args = name+" "+chosen.command.Args+" [flags]", cobra.ArbitraryArgs
		if strings.Contains(chosen.command.Args, " -- ") { // flags must precede "--"
			cmd.Use = name + " [flags] " + chosen.command.Args
		}
	}
	if defaultName := defaultBackend(candidates); defaultName != "" {
		names := backendNames(candidates)
		usage := "backend to use (" + strings.Join(names, ", ") + ")"
		if !slices.Contains(names, defaultName) {
			usage += "; " + defaultName + " is not in this version"
		}
		cmd.Flags().String("backend", defaultName, usage)
		_ = cmd.RegisterFlagCompletionFunc("backend", cobra.FixedCompletions(names, cobra.ShellCompDirectiveNoFileComp)) // the flag exists
	}
	return cmd
}

// capitalize converts the first letter to upper case.
func capitalize(summary string) string {
	r, size := utf8.DecodeRuneInString(summary)
	return string(unicode.ToUpper(r)) + summary[size:]
}

// defaultBackend returns the default of --backend, or "" if there is nothing to choose.
func defaultBackend(candidates []candidate) string {
	for _, c := range candidates {
		if c.command.DefaultBackend != "" {
			return c.command.DefaultBackend
		}
	}
	if len(candidates) == 1 {
		return ""
	}
	return candidates[0].backend
}

// selectBackend returns the implementation selected by --backend. On error it also
// returns a fallback, so that --help still works.
func (a *app) selectBackend(candidates []candidate) (candidate, error) {
	defaultName := defaultBackend(candidates)
	if defaultName == "" {
		return candidates[0], nil
	}
	name := defaultName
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
	if name == defaultName {
		return candidates[0], fmt.Errorf("%s of backend %s, the default, is not in this version: use --backend=%s",
			candidates[0].command.Name, name, strings.Join(names, " or --backend="))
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
