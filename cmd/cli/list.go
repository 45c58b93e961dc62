package cli

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/tlspu/keel/cmd/cli/internal/config"
	"github.com/tlspu/keel/cmd/cli/internal/output"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/plugin"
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

// listing makes a command call the given list function and print the result. It prints the rows as a table, or the
// entries as JSON if the user gives -o json.
func (a *app) listing(cmd *cobra.Command, list func() (entries any, rows [][]string)) *cobra.Command {
	format := addFormatFlag(cmd)

	cmd.RunE = func(*cobra.Command, []string) error {
		entries, rows := list()
		if *format == output.FormatJSON {
			return report.WriteJSON(a.out, entries)
		}

		return report.WriteTable(a.out, rows)
	}

	return cmd
}

// parameter is the JSON form of a handler.Param.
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
	cmd := &cobra.Command{
		Use:   "handlers",
		Short: "List the available handlers (values for spec.type)",
		Long: `List the handlers in this binary with their parameters. A handler manages one
type of resource, such as a file or a package. To use a handler, set spec.type
of a NodeConfig to the handler's name. Parameters in brackets are optional.`,
		Example: `  keel handlers

  keel handlers -o json`,
		Args: noArgs,
	}

	return a.listing(cmd, a.listHandlers)
}

func (a *app) listHandlers() (any, [][]string) {
	type entry struct {
		Name   string      `json:"name"`
		Params []parameter `json:"params"`
	}

	entries := []entry{}
	rows := [][]string{{"HANDLER", "PARAMETERS"}}

	for _, name := range a.set.Handlers.Names() {
		h, _ := a.set.Handlers.Lookup(name) // the name comes from Names
		params := parameters(h)

		entries = append(entries, entry{Name: name, Params: params})
		rows = append(rows, []string{name, output.OrDash(synopsis(params))})
	}

	return entries, rows
}

// synopsis returns the names of the parameters on one line, with the optional ones in brackets.
func synopsis(params []parameter) string {
	words := make([]string, len(params))

	for i, p := range params {
		words[i] = p.Name
		if !p.Required {
			words[i] = "[" + p.Name + "]"
		}
	}

	return strings.Join(words, " ")
}

func (a *app) backendsCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:     "backends",
		Short:   "List the available backends and the kinds of documents that they manage",
		Example: "  keel backends",
		Args:    noArgs,
	}

	return a.listing(cmd, a.listBackends)
}

// backendEntry is the JSON form of a plugin.Backend.
type backendEntry struct {
	Name        string   `json:"name"`
	Summary     string   `json:"summary"`
	Kinds       []string `json:"kinds"`
	Subcommands []string `json:"subcommands"`
}

func newBackendEntry(backend plugin.Backend) backendEntry {
	entry := backendEntry{
		Name:        backend.Name,
		Summary:     backend.Summary,
		Kinds:       []string{},
		Subcommands: []string{},
	}

	for _, kind := range backend.Kinds {
		if kind.Validate == nil {
			continue // this kind has no documents
		}

		entry.Kinds = append(entry.Kinds, kind.Name)
		entry.Kinds = append(entry.Kinds, kind.Data...)
	}

	for _, command := range backend.Commands {
		if !command.Hidden {
			entry.Subcommands = append(entry.Subcommands, command.Name)
		}
	}

	return entry
}

func (a *app) listBackends() (any, [][]string) {
	entries := []backendEntry{}
	rows := [][]string{{"BACKEND", "KINDS", "SUMMARY"}}

	for _, backend := range a.catalog().backends() {
		entry := newBackendEntry(backend)

		entries = append(entries, entry)

		rows = append(rows, []string{
			entry.Name,
			output.OrDash(strings.Join(entry.Kinds, ", ")),
			output.OrDash(entry.Summary),
		})
	}

	return entries, rows
}
