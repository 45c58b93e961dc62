package cli

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/tlspu/keel/cmd/cli/internal/config"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
)

// command builds the command tree from the built-in and backend commands.
func (a *app) command() *cobra.Command {
	root := &cobra.Command{
		Use:     "keel COMMAND",
		Short:   "Keep hosts in their declared state",
		Version: buildInfo().Version,
		Long: "Keel keeps machines in their declared state. If a change breaks a machine, Keel\n" +
			"rolls the change back.",
		Example: `  # Compare this host with a NodeConfig that you have written in motd.yaml
  keel diff -f motd.yaml

  # As root, change this host to match motd.yaml
  keel apply -f motd.yaml

  # As root, undo the last change that Keel made to this host
  keel undo

  # As root on a host with a jail agent, start the services of ./compose.yaml
  keel compose up -d

  # List the problems of this server, or of the cluster that Keel detects
  keel status`,
		SilenceErrors: true,
		SilenceUsage:  true,

		DisableFlagsInUseLine: true,
	}

	root.SetIn(a.in)
	root.SetOut(a.out)
	root.SetErr(a.err)
	root.SetVersionTemplate("{{.Name}} {{.Version}}\n")
	root.SetFlagErrorFunc(flagError)
	root.PersistentFlags().String("config", "", "settings file (default $KEEL_CONFIG, else "+config.DefaultFile+")")
	root.PersistentFlags().Bool("non-interactive", false, "accepted for compatibility; keel never prompts")

	root.AddCommand(
		a.applyCommand(),
		a.diffCommand(),
		a.validateCommand(),
		a.handlersCommand(),
		explainer{catalog: a.catalog(), out: a.out}.command(),
	)

	if kinds := a.catalog().objects(func(k plugin.Kind) bool { return k.Get != nil }); len(kinds) > 0 {
		root.AddCommand(a.getCommand(kinds))
	}

	if kinds := a.catalog().objects(func(k plugin.Kind) bool { return k.Delete != nil }); len(kinds) > 0 {
		root.AddCommand(a.deleteCommand(kinds))
	}

	root.AddGroup(&cobra.Group{ID: commonGroup, Title: commonGroup})

	for _, cmd := range root.Commands() {
		setGroup(cmd, documentsGroup)
	}

	if kind, err := a.catalog().kinds().Lookup(nodeConfigKind); err == nil {
		root.AddCommand(a.upgradeCommand(kind))
	}

	root.AddCommand(a.backendsCommand(), a.versionCommand(), exitCodesTopic())
	a.addBackendCommands(root)
	a.addRolloutCommand(root)

	listFirst(root, "apply", "compose", "confirm", "diff", "history", "rollout", "status", "undo", "upgrade")
	groupFlags(child(root, "apply"), "filename", "dry-run", "confirm-within", "root", "output")

	root.SetHelpCommand(helpCommand())
	root.InitDefaultHelpCmd()
	root.InitDefaultCompletionCmd(a.args...)
	describeCompletion(root)
	root.SetUsageTemplate(usageTemplate)
	finalizeCommand(root)

	return root
}

// flagError improves cobra's error about a flag. For an unknown flag, it suggests a similar one. For an invalid value,
// it says which values are valid, in the same words as for environment variables.
func flagError(cmd *cobra.Command, err error) error {
	if cmd.HasSubCommands() && cmd.Flags().NArg() > 0 {
		return unknownCommand(cmd, cmd.Flags().Arg(0)) // the real mistake is the subcommand, not its flag
	}

	if unknown, ok := errors.AsType[*pflag.NotExistError](err); ok {
		similar := similarFlag(cmd, unknown.GetSpecifiedName())
		if similar == "" || unknown.GetSpecifiedShortnames() != "" {
			return usagef("%w (see %s --help)", err, cmd.CommandPath())
		}

		return usagef("%w (did you mean --%s?)", err, similar)
	}

	if invalid, ok := errors.AsType[*pflag.InvalidValueError](err); ok {
		flag := invalid.GetFlag()
		if err := config.CheckValue(flag.Value.Type(), invalid.GetValue()); err != nil {
			return usagef("--%s: %w", flag.Name, err)
		}
	}

	return &usageError{err}
}

// similarFlag returns the flag that was probably meant by an unknown name, or "".
func similarFlag(cmd *cobra.Command, name string) string {
	flags := flagNames(cmd)
	if near := config.Nearest(name, flags); near != "" {
		return near
	}

	for _, flag := range flags { // such as --host-root for --root
		if strings.HasSuffix(flag, "-"+name) || strings.HasPrefix(flag, name+"-") {
			return flag
		}
	}

	return ""
}

func flagNames(cmd *cobra.Command) []string {
	var list []string
	cmd.Flags().VisitAll(func(f *pflag.Flag) { list = append(list, f.Name) })
	return list
}

// finalizeCommand prepares cmd and all commands below it. A command group prints its help when it is run. Other
// commands complete no file names, and report invalid arguments as usage errors.
func finalizeCommand(cmd *cobra.Command) {
	for _, sub := range cmd.Commands() {
		finalizeCommand(sub)
	}

	if !cmd.Runnable() && cmd.HasSubCommands() {
		cmd.Args = cobra.ArbitraryArgs
		cmd.RunE = runGroup
		inheritExamples(cmd)

		return
	}

	if cmd.ValidArgsFunction == nil {
		cmd.ValidArgsFunction = cobra.NoFileCompletions // file names are only passed through flags
	}

	if check := cmd.Args; check != nil {
		cmd.Args = func(cmd *cobra.Command, args []string) error {
			if err := check(cmd, args); err != nil {
				return &usageError{err}
			}
			return nil
		}
	}
}

// runGroup runs a command that only has subcommands: it prints help on standard error and
// returns exit code 1.
func runGroup(cmd *cobra.Command, args []string) error {
	if len(args) > 0 {
		return unknownCommand(cmd, args[0])
	}

	cmd.SetOut(cmd.ErrOrStderr())

	if err := cmd.Help(); err != nil {
		return err
	}

	return silentExit(report.ExitUsage)
}

// unknownCommand returns the error for an unknown subcommand. It suggests a subcommand that lists the name in
// SuggestFor, or else one with a similar name.
func unknownCommand(cmd *cobra.Command, name string) error {
	for _, sub := range cmd.Commands() {
		if slices.Contains(sub.SuggestFor, name) {
			return usagef("unknown command %q for %q (did you mean %s?)", name, cmd.CommandPath(), sub.Name())
		}
	}

	return usagef("unknown command %q for %q%s", name, cmd.CommandPath(), config.Hint(name, subcommands(cmd)))
}

// noArgs rejects positional arguments and suggests the flag to use instead.
func noArgs(cmd *cobra.Command, args []string) error {
	switch {
	case len(args) == 0:
		return nil
	case cmd.HasSubCommands():
		return unknownCommand(cmd, args[0])
	case cmd.Flags().Lookup("filename") != nil:
		return fmt.Errorf("unexpected argument %q: use -f to specify documents", args[0])
	case cmd.Flags().Lookup("spec") != nil:
		return fmt.Errorf("unexpected argument %q: use --spec to specify the spec", args[0])
	}

	return fmt.Errorf("unexpected argument %q", args[0])
}

func subcommands(cmd *cobra.Command) []string {
	var names []string
	for _, sub := range cmd.Commands() {
		if sub.IsAvailableCommand() {
			names = append(names, sub.Name())
		}
	}

	return names
}

// withSettings adds a flag to cmd for each field of the settings structs, and makes cmd call the given function. Before
// the call, it fills the structs from the given section of the settings file, the environment and the flags.
func (a *app) withSettings(
	cmd *cobra.Command,
	section string,
	run func(cmd *cobra.Command, args []string) error,
	structs ...any,
) *cobra.Command {
	settings := config.SettingsOf(section, structs...)
	config.AddFlags(cmd, settings)

	if cmd.Annotations == nil {
		cmd.Annotations = map[string]string{}
	}

	cmd.Annotations[config.AnnotationSection] = section
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if err := a.load(cmd.Context(), cmd, section, settings); err != nil {
			return err
		}
		return run(cmd, args)
	}

	return cmd
}

// section returns the name of a subcommand's section in the settings file, such as "spec-apply" for "spec apply".
func section(name string) string { return strings.ReplaceAll(name, " ", "-") }

// load fills in the settings of cmd from its flags, the environment and the given section of the
// settings file. It also remembers the output format, and which flags were set that must not be
// ignored, such as --node.
func (a *app) load(ctx context.Context, cmd *cobra.Command, section string, settings []config.Setting) error {
	loader := config.Loader{Log: a.log()}
	err := loader.Load(ctx, cmd, section, settings)
	a.format = loader.Format
	a.bindings = loader.Bindings

	if codeOf(err) == report.ExitUsage {
		return &usageError{err}
	}

	return err
}
