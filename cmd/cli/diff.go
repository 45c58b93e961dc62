package cli

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"runtime"
	"strings"

	"github.com/spf13/cobra"

	apidoc "github.com/tlspu/keel/api/document"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/localfile"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
)

// defaultSpec is the path of the appliance's specification.
const defaultSpec = "/etc/keel/instance.yaml"

// together is the minimum number of targets that are observed side by side: more than
// processors, because targets wait for commands.
const together = 16

// checkAll observes targets side by side.
func checkAll(ctx context.Context, targets []drift.Target) []drift.Result {
	return drift.CheckAll(ctx, targets, max(together, runtime.GOMAXPROCS(0)))
}

type diffSettings struct {
	documentSettings
	onMachine
	Spec    string `flag:"spec" env:"KEEL_SPEC" usage:"without -f: the appliance's specification"`
	Require bool   `flag:"require" usage:"fail if the specification does not exist"`
	Output  string `flag:"output" short:"o" alias:"format" usage:"output format" enum:"text|json|junit"`
	selection
	textSettings
	ofKind map[string]any // settings of each kind, by name
}

func (a *app) diffCommand() *cobra.Command {
	ofKind, structs := a.kindSettings()
	s := &diffSettings{onMachine: thisMachine(), Spec: defaultSpec, Output: formText, ofKind: ofKind}
	cmd := &cobra.Command{
		Use:   "diff [-f FILE|DIR|-] [--spec FILE] [flags]",
		Short: "Compare a machine with what documents declare",
		Long: `Compare a machine with what documents declare, and change nothing.

Each declared value is "same", "drift", "unknown" or "not compared". Unknown
means that the machine's value is unreadable. A value that exists but is not
declared is "not declared". For a text file that drifted, a unified diff leads
from the machine's text to the declared one.

Without -f Keel compares the appliance's specification. If it does not exist,
standard error says so and the exit code is 0, or 2 with --require. A missing
file in -f is always an error (exit 2).`,
		Example: "  keel diff -f /etc/keel/nodeconfigs\n" +
			"  keel diff --only network --ignore network.nameservers\n" +
			"  keel diff --spec old.yaml --root /mnt/old-appliance --format json",
		Args:                  noArgs,
		DisableFlagsInUseLine: true,
	}
	return a.withSettings(cmd, "diff", func(cmd *cobra.Command, _ []string) error {
		if changed(cmd.Flags(), "filename") && changed(cmd.Flags(), "spec") {
			return usagef("-f and --spec exclude each other")
		}
		if len(s.Files) == 0 && s.Spec == "" {
			return usagef("--spec is empty: name the appliance's specification, or documents with -f")
		}
		return a.reading(cmd.Context(), func(ctx context.Context) error { return a.diff(ctx, s) })
	}, append([]any{s}, structs...)...)
}

// diff compares and prints the result.
func (a *app) diff(ctx context.Context, s *diffSettings) error {
	env, err := a.reach(a.env(a.log()), "root", s.Root, s.ExecMode, true)
	if err != nil {
		return err
	}
	env.Note = a.note
	r := comparison{spec: strings.Join(s.Files, ", "), root: env.Root, warned: &a.warned}
	var docs []document
	if len(s.Files) > 0 {
		docs, err = a.documents(ctx, s.Files)
	} else {
		r.spec, r.silent = s.Spec, true
		docs, err = a.specification(ctx, s.Spec)
	}
	if err != nil {
		return err
	}
	if docs == nil && s.Require {
		docs = []document{unreadable(s.Spec, fs.ErrNotExist)}
	}
	if docs == nil {
		a.say("%s: not found, nothing to do", apidoc.Printable(s.Spec))
		if s.Spec == defaultSpec {
			a.say("Nothing was compared: neither -f, --spec nor KEEL_SPEC names anything; --require makes this an error")
		}
		return nil
	}
	env.ReadErr = unread(docs)
	for _, d := range docs {
		if d.err != nil {
			r.failed(a, exitWith(d.code, report.Named(d.doc.Source, d.err)))
		}
	}
	for _, b := range a.batches(docs) {
		env.Settings = s.ofKind[b.kind.Name]
		targets, errs := b.targets(ctx, env)
		if ctx.Err() != nil {
			break
		}
		for _, err := range errs {
			r.failed(a, err)
		}
		for i, result := range checkAll(ctx, targets) {
			result = s.apply(result)
			r.add(a, result)
			r.addText(result.Target, s.changed(ctx, targets[i], result))
		}
	}
	if err := ctx.Err(); err != nil {
		return err
	}
	if err := s.check(r.fields); err != nil && len(r.codes) == 0 {
		return err
	}
	return r.print(a.out, s.Output)
}

// targets returns the targets to compare for a batch, or errors. An error that applies
// to all documents is returned once; for a single document it names the document.
func (b batch) targets(ctx context.Context, env plugin.Env) (targets []drift.Target, errs []error) {
	if b.kind.Targets == nil {
		for _, doc := range b.docs {
			errs = append(errs, fmt.Errorf("%s: kind %s is not compared here", doc.Source, b.kind.Name))
		}
		return nil, errs
	}
	targets, err := b.made(ctx, env)
	switch {
	case err == nil:
		return targets, nil
	case len(b.docs) == 1:
		err = exitWith(codeOf(err), report.Named(b.docs[0].Source, err))
	}
	return nil, []error{err}
}

// specification reads the appliance's specification, whatever kind it has. A missing
// file is not an error: it returns nothing.
func (a *app) specification(ctx context.Context, path string) ([]document, error) {
	if _, err := a.kinds().Lookup(instanceKind); err != nil {
		return nil, usagef("compare what? name documents with -f")
	}
	data, err := localfile.ReadFile(ctx, path)
	switch {
	case ctx.Err() != nil:
		return nil, ctx.Err()
	case errors.Is(err, fs.ErrNotExist) && !isSymlink(path):
		return nil, nil
	case errors.Is(err, fs.ErrNotExist):
		return []document{unreadable(path, errors.New("is a symlink to a file that is not there"))}, nil
	case err != nil:
		return []document{unreadable(path, err)}, nil
	}
	docs, err := split(path, data)
	if err != nil {
		return []document{unreadable(path, err)}, nil
	}
	if len(docs) > 1 {
		return []document{unreadable(path, fmt.Errorf("holds %d documents, want one", len(docs)))}, nil
	}
	docs[0].kind, docs[0].err = instanceKind, nil // use this kind even if the document is invalid
	return docs, nil
}
