package cli

import (
	"cmp"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/tlspu/keel/cmd/cli/internal/config"
)

// usageTemplate is cobra's template with a single usage line.
const usageTemplate = `Usage:
  {{.UseLine}}{{if .HasExample}}

Examples:
{{.Example}}{{end}}{{if .HasAvailableSubCommands}}{{range $group := .Groups}}{{$first := true}}
{{- range $.Commands}}{{if and .IsAvailableCommand (eq .GroupID $group.ID)}}{{if $first}}{{$first = false}}

{{$group.Title}}:{{end}}
  {{rpad .Name .NamePadding}} {{.Short}}{{end}}{{end}}{{end}}

{{if .Groups}}Other {{end}}Commands:{{range .Commands}}{{if and .IsAvailableCommand (not .GroupID)}}
  {{rpad .Name .NamePadding}} {{.Short}}{{end}}{{end}}{{end}}{{if .HasHelpSubCommands}}

Topics:{{range .Commands}}{{if .IsAdditionalHelpTopicCommand}}
  {{rpad .Name .NamePadding}} {{.Short}}{{end}}{{end}}{{end}}{{if .HasAvailableLocalFlags}}

Flags:
{{or .Annotations.flags .LocalFlags.FlagUsages | trimTrailingWhitespaces}}{{end}}{{if .HasAvailableInheritedFlags}}

Global Flags:
{{.InheritedFlags.FlagUsages | trimTrailingWhitespaces}}{{end}}{{if .HasAvailableSubCommands}}

Use "{{.CommandPath}} COMMAND --help" for more information about a command{{if .HasHelpSubCommands}}, "{{.CommandPath}} help TOPIC" about a topic{{end}}.{{end}}
`

// The headings under which keel --help lists commands. Each backend adds a heading of its own.
const (
	commonGroup    = "Common commands"
	documentsGroup = "Documents and objects"
	clustersGroup  = "Clusters"
)

// setGroup lists a top-level command under a title. Groups appear in the order of first use.
func setGroup(cmd *cobra.Command, title string) {
	cmd.GroupID = title
	if !cmd.Root().ContainsGroup(title) {
		cmd.Root().AddGroup(&cobra.Group{ID: title, Title: title})
	}
}

// listFirst moves the named top-level commands to the group "Common commands", which the help lists first.
func listFirst(root *cobra.Command, names ...string) {
	for _, name := range names {
		if cmd := child(root, name); cmd != nil {
			cmd.GroupID = commonGroup
		}
	}
}

// groupFlags divides the flags in the help of a command into three sections: the common flags, the flags for jails, and
// all others. A flag is for jails if its usage text begins with "for jails: ".
func groupFlags(cmd *cobra.Command, common ...string) {
	titles := []string{"", "\nFlags for jails:\n", "\nOther flags:\n"}

	cmd.SetUsageFunc(func(cmd *cobra.Command) error {
		groups := make([]pflag.FlagSet, len(titles))

		for _, name := range common {
			groups[0].AddFlag(cmd.Flag(name))
		}

		cmd.LocalFlags().VisitAll(func(flag *pflag.Flag) {
			listed := *flag
			listed.Usage = strings.TrimPrefix(flag.Usage, "for jails: ")

			if listed.Usage != flag.Usage {
				groups[1].AddFlag(&listed)
			} else if !slices.Contains(common, flag.Name) {
				groups[2].AddFlag(&listed)
			}
		})

		cmd.Annotations["flags"] = ""

		for i, title := range titles {
			if groups[i].HasFlags() {
				cmd.Annotations["flags"] += title + groups[i].FlagUsages()
			}
		}

		return cmd.Root().UsageFunc()(cmd)
	})
}

// inheritExamples fills in the examples of a command that has none, with the first example of each subcommand.
func inheritExamples(cmd *cobra.Command) {
	var examples []string
	for _, sub := range cmd.Commands() {
		if first, _, _ := strings.Cut(sub.Example, "\n\n"); first != "" {
			examples = append(examples, first)
		}
	}

	cmd.Example = cmp.Or(cmd.Example, strings.Join(examples, "\n\n"))
}

// describeCompletion replaces the help texts of cobra's completion command with Keel's own.
func describeCompletion(root *cobra.Command) {
	examples := map[string]string{
		"bash": `  # In bash, with bash-completion installed, enable completion for this session
  source <(keel completion bash)

  # As root, with bash-completion installed, enable completion for new sessions
  keel completion bash > /etc/bash_completion.d/keel`,
		"fish": `  # In fish, enable completion for this session
  keel completion fish | source

  # If ~/.config/fish/completions exists, enable completion for new sessions
  keel completion fish > ~/.config/fish/completions/keel.fish`,
		"powershell": `  # In PowerShell, enable completion for this session
  keel completion powershell | Out-String | Invoke-Expression`,
		"zsh": `  # In zsh, after compinit has run, enable completion for this session
  source <(keel completion zsh)

  # In zsh, if you can write to ${fpath[1]}, enable completion for new sessions
  keel completion zsh > "${fpath[1]}/_keel"`,
	}
	for _, cmd := range root.Commands() {
		if cmd.Name() != "completion" {
			continue
		}

		cmd.Use = "completion SHELL"
		cmd.DisableFlagsInUseLine = true
		cmd.Short = "Generate a shell completion script"
		cmd.Long = ""

		for _, shell := range cmd.Commands() {
			shell.Use = shell.Name() + " [flags]"
			shell.DisableFlagsInUseLine = true
			shell.Short = "Print the completion script for " + shell.Name()
			shell.Long = ""
			shell.Example = examples[shell.Name()]

			if f := shell.Flags().Lookup("no-descriptions"); f != nil {
				f.Usage = "do not show descriptions next to the completions"
			}
		}
	}
}

// helpCommand returns a replacement for cobra's help command. Unlike the original, it fails for an unknown command
// name.
func helpCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "help [COMMAND]",
		Short: "Help about any command",
		Example: `  keel help apply

  keel help exit-codes`,
		DisableFlagsInUseLine: true,
		ValidArgsFunction: func(cmd *cobra.Command, args []string, _ string) ([]string, cobra.ShellCompDirective) {
			parent, _, err := cmd.Root().Find(args)
			if err != nil {
				return nil, cobra.ShellCompDirectiveNoFileComp
			}

			return subcommands(parent), cobra.ShellCompDirectiveNoFileComp
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			topic, rest, err := cmd.Root().Find(args)
			if err != nil || len(rest) > 0 {
				name := strings.Join(args, " ")

				return usagef("unknown command %q%s", name, config.Hint(name, subcommands(cmd.Root())))
			}

			return topic.Help()
		},
	}
}
