package cli

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	apidoc "github.com/tlspu/keel/api/document"
	"github.com/tlspu/keel/core/report"
)

// documentSettings has the flag -f.
type documentSettings struct {
	Files []string `flag:"filename" short:"f" usage:"read documents from this file, directory, or - for standard input; may be repeated"`
}

func (s documentSettings) need() error {
	if len(s.Files) == 0 {
		return usagef("name the documents with -f FILE, -f DIR or -f -")
	}
	return nil
}

type validateSettings struct {
	documentSettings
	Output string `flag:"output" short:"o" usage:"output format" enum:"text|json"`
}

func (a *app) validateCommand() *cobra.Command {
	ofKind, structs := a.kindSettings()
	s := &validateSettings{Output: formText}
	cmd := &cobra.Command{
		Use:   "validate -f FILE|DIR|- [flags]",
		Short: "Check documents without looking at a machine",
		Long: `Check documents without access to a machine.

With --facts Keel also fills the templates of NodeConfigs with the facts in that
file, and checks the results.`,
		Example: "  keel validate -f /etc/keel/nodeconfigs\n" +
			"  keel validate -f motd.yaml -f - < sshd.yaml",
		Args:                  noArgs,
		DisableFlagsInUseLine: true,
	}
	return a.withSettings(cmd, "validate", func(cmd *cobra.Command, _ []string) error {
		if err := s.need(); err != nil {
			return err
		}
		return a.reading(cmd.Context(), func(ctx context.Context) error { return a.validate(ctx, s, ofKind) })
	}, append([]any{s}, structs...)...)
}

// judged is the result of validate for one document, as JSON.
type judged struct {
	Source string   `json:"source"`
	Kind   string   `json:"kind"`
	OK     bool     `json:"ok"`
	Errors []string `json:"errors"`
}

// validate checks documents. It prints a line on standard output for each valid one,
// and errors on standard error.
func (a *app) validate(ctx context.Context, s *validateSettings, ofKind map[string]any) error {
	docs, err := a.documents(ctx, s.Files)
	if err != nil {
		return err
	}
	if err := a.judge(ctx, docs, ofKind); err != nil {
		return err
	}
	results := []judged{}
	codes := map[int]bool{}
	for _, d := range docs {
		j := judged{Source: d.doc.Source, Kind: d.kind, OK: d.err == nil, Errors: []string{}}
		switch {
		case d.err != nil:
			codes[d.code] = true
			j.Errors = report.Lines(d.err)
			a.sayError(report.Named(d.doc.Source, d.err))
		case s.Output == formText:
			if _, err := fmt.Fprintf(a.out, "%s: ok\n", apidoc.Printable(d.doc.Source)); err != nil {
				return err
			}
		}
		results = append(results, j)
	}
	code := worst([]int{exitUnreadable, exitInvalid}, codes)
	if s.Output == formJSON {
		document := struct {
			Results  []judged `json:"results"`
			ExitCode int      `json:"exit_code"`
			Warnings []string `json:"warnings,omitempty"`
		}{results, code, a.warned.all()}
		if err := report.WriteJSON(a.out, document); err != nil {
			return err
		}
	}
	return ended(code)
}

// judge validates docs with their kinds and records the errors in them. ofKind has the
// settings of each kind, by name.
func (a *app) judge(ctx context.Context, docs []document, ofKind map[string]any) error {
	env := a.env(a.log())
	env.Note, env.ReadErr = a.note, unread(docs)
	for _, b := range a.batches(docs) {
		env.Settings = ofKind[b.kind.Name]
		verdicts, err := b.judge(ctx, env)
		if err != nil {
			return err
		}
		for i, err := range verdicts {
			d := &docs[b.at[i]]
			d.err, d.code = err, exitInvalid
			if codeOf(err) == exitUnreadable {
				d.code = exitUnreadable
			}
		}
	}
	return nil
}
