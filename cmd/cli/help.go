package cli

import (
	"strings"

	"github.com/spf13/cobra"

	"github.com/tlspu/keel/cmd/cli/internal/config"
)

// usageTemplate is cobra's template with a single usage line.
const usageTemplate = `Usage:
  {{.UseLine}}{{if .HasExample}}

Examples:
{{.Example}}{{end}}{{if .HasAvailableSubCommands}}

Commands:{{range .Commands}}{{if .IsAvailableCommand}}
  {{rpad .Name .NamePadding}} {{.Short}}{{end}}{{end}}{{end}}{{if .HasHelpSubCommands}}

Topics:{{range .Commands}}{{if .IsAdditionalHelpTopicCommand}}
  {{rpad .Name .NamePadding}} {{.Short}}{{end}}{{end}}{{end}}{{if .HasAvailableLocalFlags}}

Flags:
{{.LocalFlags.FlagUsages | trimTrailingWhitespaces}}{{end}}{{if .HasAvailableInheritedFlags}}

Global Flags:
{{.InheritedFlags.FlagUsages | trimTrailingWhitespaces}}{{end}}{{if .HasAvailableSubCommands}}

Use "{{.CommandPath}} COMMAND --help" for more information about a command{{if .HasHelpSubCommands}}, "{{.CommandPath}} help TOPIC" about a topic{{end}}.{{end}}
`

// describeCompletion adapts the texts of cobra's completion command.
func describeCompletion(root *cobra.Command) {
	examples := map[string]string{
		"bash":       "  source <(keel completion bash)\n  keel completion bash > /etc/bash_completion.d/keel",
		"fish":       "  keel completion fish | source\n  keel completion fish > ~/.config/fish/completions/keel.fish",
		"powershell": "  keel completion powershell | Out-String | Invoke-Expression",
		"zsh":        "  source <(keel completion zsh)\n  keel completion zsh > \"${fpath[1]}/_keel\"",
	}
	for _, cmd := range root.Commands() {
		if cmd.Name() != "completion" {
			continue
		}
		cmd.Use, cmd.DisableFlagsInUseLine = "completion SHELL", true
		cmd.Short, cmd.Long = "Generate a shell completion script", ""
		for _, shell := range cmd.Commands() {
			shell.Use, shell.DisableFlagsInUseLine = shell.Name()+" [flags]", true
			shell.Short, shell.Long = "Print the completion script for "+shell.Name(), ""
			shell.Example = examples[shell.Name()]
			if f := shell.Flags().Lookup("no-descriptions"); f != nil {
				f.Usage = "complete without descriptions"
			}
		}
	}
}

// helpCommand is cobra's help command, but an unknown name is an error.
func helpCommand() *cobra.Command {
	return &cobra.Command{
		Use:                   "help [COMMAND]",
		Short:                 "Help about any command",
		DisableFlagsInUseLine: true,
		ValidArgsFunction: func(cmd *cobra.Command, args []string, _ string) ([]string, cobra.ShellCompDirective) {
			of, _, err := cmd.Root().Find(args)
			if err != nil {
				return nil, cobra.ShellCompDirectiveNoFileComp
			}
			return subcommands(of), cobra.ShellCompDirectiveNoFileComp
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			of, rest, err := cmd.Root().Find(args)
			if err != nil || len(rest) > 0 {
				return usagef("unknown command %q%s", strings.Join(args, " "), config.Hint(strings.Join(args, " "), subcommands(cmd.Root())))
			}
			return of.Help()
		},
	}
}
