package cli

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/spf13/cobra"

	"github.com/tlspu/keel/cmd/cli/internal/config"
	"github.com/tlspu/keel/core/plugin"
)

// candidate is one backend's implementation of a command that several backends may offer.
type candidate struct {
	backend string
	title   string
	groups  map[string]string // see plugin.Backend
	command plugin.Command
}

// addBackendCommands registers the backends' commands. Multi-word names such as "spec
// apply" become nested commands.
func (a *app) addBackendCommands(root *cobra.Command) {
	commands := map[string][]candidate{}

	for _, backend := range a.catalog().backends() {
		for _, command := range backend.Commands {
			commands[command.Name] = append(commands[command.Name], candidate{
				backend: backend.Name,
				title:   cmp.Or(backend.Title, backend.Name),
				groups:  backend.Groups,
				command: command,
			})
		}
	}

	for _, name := range slices.Sorted(maps.Keys(commands)) { // parents before children
		a.addBackendCommand(root, name, commands[name])
	}
}

func (a *app) addBackendCommand(root *cobra.Command, name string, candidates []candidate) {
	words := strings.Fields(name)
	last := words[len(words)-1]

	parent := root
	for _, word := range words[:len(words)-1] {
		if child(parent, word) == nil {
			parent.AddCommand(candidates[0].group(word))
		}

		parent = child(parent, word)
	}

	if child(parent, last) != nil {
		panic(fmt.Sprintf("cli: duplicate command %q", name))
	}

	parent.AddCommand(a.backendCommand(last, candidates))

	top := child(root, words[0])
	switch {
	case len(candidates) > 1:
		setGroup(top, clustersGroup)
	case top.GroupID == "":
		setGroup(top, candidates[0].title)
	}
}

// group returns a command that only groups subcommands, such as "spec" in "spec apply".
func (c candidate) group(word string) *cobra.Command {
	summary := cmp.Or(c.groups[word], "commands of the "+c.backend+" backend")

	return &cobra.Command{Use: word + " COMMAND", Short: capitalize(summary), DisableFlagsInUseLine: true}
}

// child returns the named subcommand of parent, or nil.
func child(parent *cobra.Command, name string) *cobra.Command {
	for _, sub := range parent.Commands() {
		if sub.Name() == name {
			return sub
		}
	}

	return nil
}

// backendCommand builds the cobra command for a backend's command. If several backends implement the command, one of
// them is selected before the flags are parsed, because each backend has its own flags.
func (a *app) backendCommand(name string, candidates []candidate) *cobra.Command {
	chosen, selectErr := a.selectBackend(candidates)
	command := chosen.command

	cmd := &cobra.Command{
		Use:                   useLine(name, command.Args),
		Short:                 capitalize(command.Summary),
		Long:                  command.Long,
		Example:               command.Example,
		Hidden:                command.Hidden,
		Args:                  checkArgs(command.Args),
		DisableFlagsInUseLine: true,
	}

	if command.FlagsFirst {
		cmd.Use = name + " [flags] " + command.Args
		cmd.Args = cobra.ArbitraryArgs
		cmd.Flags().SetInterspersed(false)
	}

	var settings any
	if command.Settings != nil {
		settings = command.Settings()
	}

	logging := &logSettings{Format: cmp.Or(command.LogFormat, "text"), Level: "info"}
	run := func(cmd *cobra.Command, args []string) error {
		if selectErr != nil {
			return &usageError{selectErr}
		}

		env, err := a.commandEnv(logging.logger(a.err), settings)
		if err != nil {
			return err
		}

		env.Args = args

		return command.Run(cmd.Context(), env, settings)
	}

	a.withSettings(cmd, section(command.Name), run, settings, logging)

	if command.Complete != nil {
		cmd.ValidArgsFunction = a.completion(func(ctx context.Context, args []string) []string {
			if len(args) > 0 {
				return nil
			}

			return command.Complete(ctx, a.env(slog.New(slog.DiscardHandler)), settings)
		}, settings)
	}

	addBackendFlag(cmd, candidates)

	return cmd
}

// commandEnv returns the Env for a backend's command. If the settings implement [plugin.HostSettings], the Env has
// access to the host that they name.
func (a *app) commandEnv(log *slog.Logger, settings any) (plugin.Env, error) {
	env := a.env(log)

	onHost, ok := settings.(plugin.HostSettings)
	if !ok {
		return env, nil
	}

	root, execMode := onHost.Host()

	return a.withHost(env, config.RootFlag(settings, root), root, execMode, false)
}

// useLine returns the usage line of a command from its name and its plugin.Command.Args.
func useLine(name, args string) string {
	switch {
	case args == "":
		return name + " [flags]"
	case strings.Contains(args, " -- "): // flags must precede "--"
		return name + " [flags] " + args
	default:
		return name + " " + args + " [flags]"
	}
}

// checkArgs returns the validator for a command's positional arguments. The description is the command's
// plugin.Command.Args. If it is empty, the command accepts no arguments. The argument "-" is only accepted if the
// description offers it, as in "FILE|-".
func checkArgs(description string) cobra.PositionalArgs {
	if description == "" {
		return noArgs
	}

	return func(cmd *cobra.Command, args []string) error {
		own := args
		if end := cmd.ArgsLenAtDash(); end >= 0 && strings.Contains(description, " -- ") {
			own = args[:end] // the arguments after "--" belong to another program
		}

		if slices.Contains(own, "-") && !strings.Contains(description, "|-") {
			return config.ErrDash
		}

		return nil
	}
}

// addBackendFlag adds the flag --backend, unless the command has no choice of backends.
func addBackendFlag(cmd *cobra.Command, candidates []candidate) {
	defaultName := defaultBackend(candidates)
	if defaultName == "" {
		return
	}

	names := backendNames(candidates)
	usage := "backend to use (" + strings.Join(names, ", ") + ")"
	if !slices.Contains(names, defaultName) {
		usage += "; " + defaultName + " is not available in this version"
	}

	cmd.Flags().String("backend", defaultName, usage)

	complete := cobra.FixedCompletions(names, cobra.ShellCompDirectiveNoFileComp)
	_ = cmd.RegisterFlagCompletionFunc("backend", complete) // the flag exists
}

// capitalize converts the first letter to upper case.
func capitalize(summary string) string {
	r, size := utf8.DecodeRuneInString(summary)
	return string(unicode.ToUpper(r)) + summary[size:]
}

// defaultBackend returns the default value of --backend for a command, given the backends that
// implement the command. It returns "" if the command needs no such flag.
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

// selectBackend returns the implementation that --backend selects. Without that flag, it returns the backend that
// impliedBackend infers, or the default backend if none is inferred. After an error it still returns a candidate, so
// that --help works.
func (a *app) selectBackend(candidates []candidate) (candidate, error) {
	defaultName := defaultBackend(candidates)
	if defaultName == "" {
		return candidates[0], nil
	}

	name := cmp.Or(impliedBackend(candidates, a.args), defaultName)
	for i, arg := range a.args {
		if arg == "--" {
			break
		}

		value, ok := strings.CutPrefix(arg, "--backend=")
		if ok {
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
		return candidates[0], fmt.Errorf(
			"%s is not available for the default backend %s in this version of Keel: use --backend=%s",
			candidates[0].command.Name, name, strings.Join(names, " or --backend="))
	}

	return candidates[0], plugin.Unknown("backend", name, names)
}

// impliedBackend guesses which backend should run a command if the user has not given --backend, or
// returns "". It chooses a backend if the user has set a flag or an environment variable that only
// this backend has, or else if the backend reports that it is in use here.
func impliedBackend(candidates []candidate, args []string) string {
	detects := func(c candidate) bool { return c.command.IsInUse != nil }
	if !slices.ContainsFunc(candidates, detects) || !slices.Contains(args, candidates[0].command.Name) {
		return ""
	}

	for _, arg := range slices.Concat(args, flagsInEnvironment(candidates[0].command.Name)) {
		owners := slices.DeleteFunc(slices.Clone(candidates), func(c candidate) bool { return !c.hasFlag(arg) })
		if len(owners) == 1 {
			return owners[0].backend
		}
	}

	for _, c := range candidates {
		if detects(c) && c.command.IsInUse() {
			return c.backend
		}
	}

	return ""
}

// flagsInEnvironment returns the flags that correspond to the environment variables which are set for a command. For
// example, it returns --socket for the command status if KEEL_STATUS_SOCKET is set.
func flagsInEnvironment(command string) (flags []string) {
	for _, variable := range os.Environ() {
		name, value, _ := strings.Cut(variable, "=")

		flag, isOfCommand := strings.CutPrefix(name, "KEEL_"+strings.ToUpper(command)+"_")
		if isOfCommand && value != "" {
			flags = append(flags, "--"+strings.ToLower(strings.ReplaceAll(flag, "_", "-")))
		}
	}

	return flags
}

// hasFlag reports whether an argument, such as --socket=PATH, is a long flag of this candidate's command.
func (c candidate) hasFlag(arg string) bool {
	name, isFlag := strings.CutPrefix(arg, "--")
	name, _, _ = strings.Cut(name, "=")

	cmd := new(cobra.Command)
	config.AddFlags(cmd, config.SettingsOf(section(c.command.Name), c.command.Settings()))

	return isFlag && cmd.Flags().Lookup(name) != nil
}

func backendNames(candidates []candidate) []string {
	names := make([]string, len(candidates))
	for i, c := range candidates {
		names[i] = c.backend
	}

	return names
}
