package cli

import (
	"context"
	"fmt"
	"io/fs"
	"runtime"
	"strings"

	"github.com/spf13/cobra"

	apispec "github.com/tlspu/keel/api/appliance"
	apidoc "github.com/tlspu/keel/api/document"
	"github.com/tlspu/keel/cmd/cli/internal/output"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
)

// minParallelism is how many objects keel diff may check at once even on a machine with fewer CPUs.
// The checks mostly wait for subprocesses.
const minParallelism = 16

// checkAll compares the declared and the observed state of each target, concurrently.
func checkAll(ctx context.Context, targets []drift.Target) []drift.Result {
	return drift.CheckAll(ctx, targets, max(minParallelism, runtime.GOMAXPROCS(0)))
}

type diffSettings struct {
	documentSettings
	hostSettings
	Spec    string `flag:"spec" dash:"true" env:"KEEL_SPEC" usage:"instance spec, or - for standard input; used only if -f is not given"`
	Require bool   `flag:"require" usage:"fail if the spec does not exist"`
	Output  string `flag:"output" short:"o" alias:"format" usage:"output format" enum:"text|json|junit"`
	output.Selection
	output.TextSettings
	kindSettings map[string]any // settings of each kind, by name
}

func (a *app) diffCommand() *cobra.Command {
	kindSettings, structs := a.catalog().newKindSettings()
	s := &diffSettings{
		hostSettings: localHost(),
		Spec:         apispec.DefaultPath,
		Output:       output.FormatText,
		kindSettings: kindSettings,
	}

	cmd := &cobra.Command{
		Use:   "diff [-f FILE|DIR|-] [--spec FILE|-] [flags]",
		Short: "Show how a host differs from its declared state",
		Long: `Show how a host differs from its declared state. Such a difference is called
drift. This command changes nothing itself, but it does run the "unless" scripts
of command resources.

For a NodeConfig, the output lists each resource that differs, with a text diff.
For other kinds, and with --verbose, the output gives the status of each field:
"same", "drift", "unknown" (the field could not be read), "not compared" or
"not declared".

Without -f, Keel compares the host with the appliance's instance spec. If that
spec does not exist, the exit code is 0, or 2 with --require. If a file given
with -f does not exist, the exit code is always 2.`,
		Example: `  # Compare this host with the documents in /etc/keel/nodeconfigs
  keel diff -f /etc/keel/nodeconfigs

  # On an appliance with /etc/keel/instance.yaml, compare the network settings,
  # except for the name servers
  keel diff --only network --ignore network.nameservers

  # Compare an appliance mounted at /mnt/old-appliance with the spec old.yaml
  keel diff --spec old.yaml --root /mnt/old-appliance --format json`,
		Args:                  noArgs,
		DisableFlagsInUseLine: true,
	}

	return a.withSettings(cmd, "diff", func(cmd *cobra.Command, _ []string) error {
		if cmd.Flags().Changed("filename") && cmd.Flags().Changed("spec") {
			return usagef("-f and --spec are mutually exclusive")
		}
		if len(s.Files) == 0 && s.Spec == "" {
			return usagef("--spec is empty: specify an instance spec, or documents with -f")
		}

		return a.runReadOnly(cmd.Context(), func(ctx context.Context) error { return a.diff(ctx, s) })
	}, append([]any{s}, structs...)...)
}

// diff runs keel diff. It compares the given documents with the observed state, and prints the result. If no documents
// are given, it compares the instance spec.
func (a *app) diff(ctx context.Context, s *diffSettings) error {
	env, err := a.withHost(a.env(a.log()), "root", s.Root, s.ExecMode, true)
	if err != nil {
		return err
	}

	env.Note = a.warn

	comparison := output.Comparison{
		Spec:     strings.Join(s.Files, ", "),
		Root:     env.Root,
		Warnings: &a.warnings,
		OnError:  a.printError,
	}

	var docs []document
	if len(s.Files) > 0 {
		docs, err = a.documents().read(ctx, s.Files)
	} else {
		comparison.Spec = s.Spec
		comparison.Quiet = true
		docs, err = a.documents().readSpec(ctx, s.Spec)
	}

	if err != nil {
		return err
	}

	if docs == nil && s.Require {
		docs = []document{unreadable(s.Spec, fs.ErrNotExist)}
	}

	if docs == nil {
		a.eprintf("%s: not found, nothing to do", apidoc.Printable(s.Spec))
		if s.Spec == apispec.DefaultPath {
			a.eprintf("Nothing was compared. Use -f to compare documents, " +
				"or --spec or KEEL_SPEC to name another instance spec. Add --require to make a missing spec an error.")
		}

		return nil
	}

	if err := a.checkBindings(docs); err != nil {
		return err
	}

	env.ReadErr = readErrors(docs)

	for _, d := range docs {
		if d.err != nil {
			comparison.AddError(exitWith(d.code, report.Named(d.doc.Source, d.err)))
		}
	}

	for _, b := range a.catalog().batches(docs) {
		env.Settings = s.kindSettings[b.kind.Name]
		targets, errs := b.targets(ctx, env)

		if ctx.Err() != nil {
			break
		}

		for _, err := range errs {
			comparison.AddError(err)
		}

		for i, result := range checkAll(ctx, targets) {
			result = s.Apply(result)
			diffs := s.Diffs(ctx, targets[i], result)

			if b.kind.Itemized && s.Output == output.FormatText && !s.Verbose {
				comparison.AddItemized(ctx, targets[i], result, diffs)
			} else {
				comparison.Add(result)
				comparison.AddText(result.Target, diffs.Text(result))
			}
		}
	}

	if err := ctx.Err(); err != nil {
		return err
	}

	if err := s.Validate(&comparison); err != nil {
		return &usageError{err}
	}

	return comparison.Print(a.out, s.Output)
}

// targets converts the documents in b to drift.Targets, which keel diff compares with the actual
// state. If that is not possible, it returns the errors to show.
func (b batch) targets(ctx context.Context, env plugin.Env) (targets []drift.Target, errs []error) {
	if b.kind.Targets == nil {
		for _, doc := range b.docs {
			errs = append(errs, fmt.Errorf("%s: kind %s does not support diff", doc.Source, b.kind.Name))
		}
		return nil, errs
	}

	targets, err := b.buildTargets(ctx, env)
	switch {
	case err == nil:
		return targets, nil
	case len(b.docs) == 1:
		err = exitWith(codeOf(err), report.Named(b.docs[0].Source, err))
	}

	return nil, []error{err}
}
