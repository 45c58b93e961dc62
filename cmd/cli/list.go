package cli

import (
	"errors"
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

// listing makes cmd print what list returns: rows as a table, or entries as JSON with -o
// json.
func (a *app) listing(cmd *cobra.Command, list func(args []string) (entries any, rows [][]string, err error)) *cobra.Command {
	format := formatFlag(output.FormatText)
	cmd.Flags().VarP(&format, config.OutputFlag, "o", "output format (text, json)")
	_ = cmd.RegisterFlagCompletionFunc(config.OutputFlag, cobra.FixedCompletions([]string{output.FormatText, output.FormatJSON}, cobra.ShellCompDirectiveNoFileComp))
	cmd.RunE = func(_ *cobra.Command, args []string) error {
		entries, rows, err := list(args)
		if err != nil {
			return err
		}
		if format == output.FormatJSON {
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
				if words[i] = p.Name; !p.Required {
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
				e.Name, output.OrDash(strings.Join(e.Kinds, ", ")), output.OrDash(strings.Join(e.Subcommands, ", ")), output.OrDash(e.Summary),
			})
		}
		return entries, rows, nil
	})
}

// helpWidth is the width of a parameter's help in a table.
const helpWidth = 60

func (a *app) explainCommand() *cobra.Command {
	return a.listing(&cobra.Command{
		Use:   "explain HANDLER|KIND",
		Short: "Explain the parameters of a handler or the fields of a kind",
		Long: `Explain the parameters of a handler: the keys below spec.params in a NodeConfig
with the handler's name as spec.type. Given a kind, explain the fields of its spec.`,
		Example: "  keel explain file\n" +
			"  keel explain file -o json",
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) != 1 {
				return errors.New("specify exactly one handler (see keel handlers)")
			}
			return nil
		},
		ValidArgsFunction: func(_ *cobra.Command, args []string, _ string) ([]string, cobra.ShellCompDirective) {
			if len(args) > 0 {
				return nil, cobra.ShellCompDirectiveNoFileComp
			}
			return a.set.Handlers.Names(), cobra.ShellCompDirectiveNoFileComp
		},
	}, func(args []string) (any, [][]string, error) {
		for _, kind := range a.allKinds() {
			if kind.Explain != nil && hasName(args[0])(kind) {
				rows := kind.Explain()
				var fields []map[string]string
				for _, row := range rows[1:] {
					fields = append(fields, map[string]string{"name": row[0], "default": row[1], "help": row[2]})
				}
				return fields, rows, nil
			}
		}
		h, err := a.set.Handlers.Lookup(args[0])
		if err != nil {
			return nil, nil, &usageError{err}
		}
		params := parameters(h)
		if len(params) == 0 {
			return params, [][]string{{h.Name() + " does not describe its parameters"}}, nil
		}
		rows := [][]string{{"PARAMETER", "KIND", "DEFAULT", "HELP"}}
		for _, p := range params {
			if p.Required {
				p.Default = "(required)"
			}
			help := output.Wrap(p.Help, helpWidth)
			rows = append(rows, []string{p.Name, strings.ReplaceAll(p.Kind, "|", " | "), output.OrDash(p.Default), output.OrDash(help[0])})
			for _, more := range help[1:] {
				rows = append(rows, []string{"", "", "", more})
			}
		}
		rows = append(rows, []string{"Examples for the built-in handlers: https://github.com/tlspu/keel/blob/main/docs/reference/handlers.md"})
		return params, rows, nil
	})
}
