package cli

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	apidoc "github.com/tlspu/keel/api/document"
	"github.com/tlspu/keel/cmd/cli/internal/output"
	"github.com/tlspu/keel/core/report"
)

// documentSettings holds the -f flag.
type documentSettings struct {
	Files []string `flag:"filename" short:"f" usage:"read documents from this file, directory, or - for standard input; may be repeated"`
}

func (s documentSettings) requireFiles() error {
	if len(s.Files) == 0 {
		return usagef("no documents specified: use -f FILE, -f DIR or -f -")
	}
	return nil
}

type validateSettings struct {
	documentSettings
	Output string `flag:"output" short:"o" usage:"output format" enum:"text|json"`

	SkipOtherKinds bool `flag:"skip-other-kinds" usage:"skip the Kubernetes objects that only a cluster can validate, such as a Deployment or a RolloutPolicy"`
}

func (a *app) validateCommand() *cobra.Command {
	kindSettings, structs := a.catalog().newKindSettings()
	s := &validateSettings{Output: output.FormatText}

	cmd := &cobra.Command{
		Use:   "validate -f FILE|DIR|- [flags]",
		Short: "Validate documents without accessing a host",
		Long: `Validate documents without accessing a host.

With --facts, Keel also renders the templates in NodeConfigs, and validates the
results.`,
		Example: `  # Validate the documents in the directory /etc/keel/nodeconfigs
  keel validate -f /etc/keel/nodeconfigs

  # Validate the file motd.yaml, and the file sshd.yaml from standard input
  keel validate -f motd.yaml -f - < sshd.yaml`,
		Args:                  noArgs,
		DisableFlagsInUseLine: true,
	}

	return a.withSettings(cmd, "validate", func(cmd *cobra.Command, _ []string) error {
		if err := s.requireFiles(); err != nil {
			return err
		}

		return a.runReadOnly(cmd.Context(), func(ctx context.Context) error {
			return a.validate(ctx, s, kindSettings)
		})
	}, append([]any{s}, structs...)...)
}

// validationResult is the JSON output of keel validate for one document.
type validationResult struct {
	Source string   `json:"source"`
	Kind   string   `json:"kind"`
	OK     bool     `json:"ok"`
	Errors []string `json:"errors"`
}

// validate checks documents. It prints a line on standard output for each valid one,
// and errors on standard error.
func (a *app) validate(ctx context.Context, s *validateSettings, kindSettings map[string]any) error {
	docs, err := a.documents().read(ctx, s.Files)
	if err != nil {
		return err
	}

	if s.SkipOtherKinds {
		docs = slices.DeleteFunc(docs, document.needsACluster)
	}

	if err := a.validateDocuments(ctx, docs, kindSettings); err != nil {
		return err
	}

	results := []validationResult{}
	codes := map[int]bool{}
	for _, d := range docs {
		result := validationResult{Source: d.doc.Source, Kind: d.kind, OK: d.err == nil, Errors: []string{}}
		switch {
		case d.err != nil:
			codes[d.code] = true
			result.Errors = report.Lines(d.err)
			a.printError(report.Named(d.doc.Source, d.err))
		case s.Output == output.FormatText:
			if _, err := fmt.Fprintf(a.out, "%s: ok\n", apidoc.Printable(d.doc.Source)); err != nil {
				return err
			}
		}

		results = append(results, result)
	}

	code := output.FirstExitCode([]int{report.ExitUnreadable, report.ExitInvalid}, codes)
	if s.Output == output.FormatJSON {
		document := struct {
			Results  []validationResult `json:"results"`
			ExitCode int                `json:"exit_code"`
			Warnings []string           `json:"warnings,omitempty"`
		}{
			Results:  results,
			ExitCode: code,
			Warnings: a.warnings.All(),
		}

		if err := report.WriteJSON(a.out, document); err != nil {
			return err
		}
	}

	return silentExit(code)
}

// needsACluster reports whether a document is a Kubernetes object that Keel cannot validate. A misspelling of one of
// Keel's own kinds does not count, so it remains an error.
func (d document) needsACluster() bool {
	if d.doc.Value == nil {
		return false
	}

	switch d.kind {
	case "", "NodeConfig", "ConfigMap":
		return false
	case "RolloutPolicy", "KataConfig":
		return true
	case "Secret":
		return d.doc.Value.Get("sops") != nil // only the cluster can decrypt it
	default:
		version := d.doc.Value.Get("apiVersion")

		return version != nil && !strings.HasPrefix(version.Text, "keel")
	}
}

// validateDocuments lets each kind validate its documents, and stores the errors in the documents. The last argument
// holds the settings of each kind, by name.
func (a *app) validateDocuments(ctx context.Context, docs []document, kindSettings map[string]any) error {
	env := a.env(a.log())
	env.Note = a.warn
	env.ReadErr = readErrors(docs)

	for _, b := range a.catalog().batches(docs) {
		env.Settings = kindSettings[b.kind.Name]
		errs, err := b.validate(ctx, env)
		if err != nil {
			return err
		}

		for i, err := range errs {
			d := &docs[b.indexes[i]]
			d.err = err

			d.code = report.ExitInvalid
			if codeOf(err) == report.ExitUnreadable {
				d.code = report.ExitUnreadable
			}
		}
	}

	return nil
}
