package cli

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/tlspu/keel/cmd/cli/internal/config"
	"github.com/tlspu/keel/cmd/cli/internal/output"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/report"
)

// formatFlag is the value of -o in a command without other settings.
type formatFlag string

func (f *formatFlag) String() string { return string(*f) }
func (f *formatFlag) Type() string   { return "string" }
func (f *formatFlag) Set(text string) error {
	if text != output.FormatText && text != output.FormatJSON {
		return fmt.Errorf("must be one of text, json")
	}

	*f = formatFlag(text)
	return nil
}

// addFormatFlag adds -o to a command without other settings.
func addFormatFlag(cmd *cobra.Command) *formatFlag {
	format := formatFlag(output.FormatText)
	cmd.Flags().VarP(&format, config.OutputFlag, "o", "output format (text, json)")

	formats := []string{output.FormatText, output.FormatJSON}
	complete := cobra.FixedCompletions(formats, cobra.ShellCompDirectiveNoFileComp)
	_ = cmd.RegisterFlagCompletionFunc(config.OutputFlag, complete) // the flag exists

	return &format
}

// listing makes cmd print what list returns: rows as a table, or entries as JSON with -o
// json.
func (a *app) listing(
	cmd *cobra.Command,
	list func(args []string) (entries any, rows [][]string, err error),
) *cobra.Command {
	format := addFormatFlag(cmd)
	cmd.RunE = func(_ *cobra.Command, args []string) error {
		entries, rows, err := list(args)
		if err != nil {
			return err
		}
		if *format == output.FormatJSON {
			return report.WriteJSON(a.out, entries)
		}

		return report.WriteTable(a.out, rows)
	}

	return cmd
}

// parameter is a handler.Param in JSON.
type parameter struct {
	Name     string `json:"name"`
	Kind     string `json:"kind"`
	Required bool   `json:"required"`
	Default  string `json:"default"`
	Help     string `json:"help"`
}

func parameters(h handler.Handler) []parameter {
	list := []parameter{}
	if d, ok := h.(handler.Describer); ok {
		for _, p := range d.Params() {
			list = append(list, parameter{p.Name, p.Kind, p.Required, p.Default, p.Help})
		}
	}

	return list
}

func (a *app) handlersCommand() *cobra.Command {
	type entry struct {
		Name   string      `json:"name"`
		Params []parameter `json:"params"`
	}

	return a.listing(&cobra.Command{
		Use:   "handlers",
		Short: "List the available handlers (values for spec.type)",
		Long: `List the handlers in this binary with their parameters. The name of a handler
is a value for spec.type in a NodeConfig. Parameters in brackets are optional.`,
		Example: "  keel handlers\n" +
			"  keel handlers -o json",
		Args: noArgs,
	}, func([]string) (any, [][]string, error) {
		handlers := a.set.Handlers
		entries := []entry{}
		rows := [][]string{{"HANDLER", "PARAMETERS"}}

		for _, name := range handlers.Names() {
			h, _ := handlers.Lookup(name) // the name comes from Names
			params := parameters(h)
			entries = append(entries, entry{name, params})

			words := make([]string, len(params))
			for i, p := range params {
				words[i] = p.Name
				if !p.Required {
					words[i] = "[" + p.Name + "]"
				}
			}

			rows = append(rows, []string{name, output.OrDash(strings.Join(words, " "))})
		}

		return entries, rows, nil
	})
}

func (a *app) backendsCommand() *cobra.Command {
	type entry struct {
		Name        string   `json:"name"`
		Summary     string   `json:"summary"`
		Kinds       []string `json:"kinds"`
		Subcommands []string `json:"subcommands"`
	}

	return a.listing(&cobra.Command{
		Use:     "backends",
		Short:   "List the available backends with their kinds and commands",
		Example: "  keel backends",
		Args:    noArgs,
	}, func([]string) (any, [][]string, error) {
		entries := []entry{}
		rows := [][]string{{"BACKEND", "KINDS", "SUBCOMMANDS", "SUMMARY"}}
		for _, backend := range a.backends() {
			e := entry{backend.Name, backend.Summary, []string{}, []string{}}
			for _, k := range backend.Kinds {
				if k.Validate == nil {
					continue // it has no documents
				}

				e.Kinds = append(append(e.Kinds, k.Name), k.Data...)
			}

			for _, r := range backend.Commands {
				if !r.Hidden {
					e.Subcommands = append(e.Subcommands, r.Name)
				}
			}

			entries = append(entries, e)

			rows = append(rows, []string{
				e.Name,
				output.OrDash(strings.Join(e.Kinds, ", ")),
				output.OrDash(strings.Join(e.Subcommands, ", ")),
				output.OrDash(e.Summary),
			})
		}

		return entries, rows, nil
	})
}
