package handler

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"slices"
	"strings"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/lazy/regexp"
)

// labels returns a function that looks up the SELinux label for a new file. The label is "" on a machine without
// SELinux. If matchpathcon is not installed, the label is "" too, and the function tells the operator so, once for each
// Ensure.
//
// The label is set before the file is renamed into place. restorecon works only afterwards, and a kill in between would
// leave an unreadable file that shows no drift.
func (t *target) labels(ctx context.Context) func(path string, mode fs.FileMode) (string, error) {
	reported := false
	return func(path string, mode fs.FileMode) (string, error) {
		_, err := t.executor.tree.Stat("/sys/fs/selinux/enforce")
		if host.IsMissing(err) {
			return "", nil
		}
		if err != nil {
			return "", err
		}

		kind := "file"
		if mode.IsDir() {
			kind = "dir"
		}

		out, err := t.executor.cache.Run(ctx, command.Cmd{
			Argv:  []string{"matchpathcon", "-n", "-m", kind, path},
			Query: true,
		})

		label := strings.TrimSpace(string(out))
		switch {
		case errors.Is(err, fs.ErrNotExist):
			if !reported {
				t.spec.Note(path +
					" gets the SELinux label of its directory because matchpathcon is not installed: run restorecon on it if a service cannot read it")
			}

			reported = true
			return "", nil
		case err != nil:
			return "", fmt.Errorf("look up the file's SELinux label: %w", err)
		case label == "<<none>>":
			return "", nil
		}

		return label, nil
	}
}

// labelField is the field name under which drift reports show wrong SELinux labels.
const labelField = "selinuxLabel"

// ownFiles returns the existing files that the resource manages as a whole, whose labels are to be compared. It returns
// nil on a machine without SELinux, or if Spec.CompareLabels is off.
func (t *target) ownFiles() (files []string) {
	if !t.spec.CompareLabels || !t.executor.hasSELinux() {
		return nil
	}

	for _, claim := range Describe(t.spec.Handler, t.spec.Params).Claims() {
		file := claim.Name

		isWhole := claim.Kind == KindPath || claim.Kind == KindFile
		if !isWhole || !path.IsAbs(file) || strings.HasPrefix(file, "/proc/") {
			continue
		}

		if resolved, err := t.executor.tree.Resolve(file); err == nil && claim.Kind == KindFile {
			file = resolved
		}
		if _, err := t.executor.tree.Lstat(file); err == nil && !slices.Contains(files, file) {
			files = append(files, file)
		}
	}

	return files
}

// A relabeling describes a file whose SELinux type differs from the policy, with its current and its correct label.
type relabeling struct {
	file string
	from string
	to   string
}

var wouldRelabel = regexp.MustCompile(`(?m)^Would relabel (.+) from (\S+) to (\S+)$`)

// wrongLabels returns the resource's files whose label differs from the policy. It asks restorecon, which accepts any
// SELinux type that the policy marks as customizable.
func (t *target) wrongLabels(ctx context.Context, run command.Runner) (wrong []relabeling, err error) {
	files := t.ownFiles()
	if len(files) == 0 {
		return nil, nil
	}

	out, err := run.Run(ctx, command.Cmd{Argv: append([]string{"restorecon", "-n", "-v", "--"}, files...), Query: true})

	for _, match := range wouldRelabel.FindAllStringSubmatch(string(out), -1) {
		wrong = append(wrong, relabeling{file: match[1], from: match[2], to: match[3]})
	}

	return wrong, err
}

// observeLabels returns a field for each wrong label. Correct labels get no field, so that reports look the same with
// and without SELinux.
func (t *target) observeLabels(ctx context.Context) (declared, observed drift.State) {
	wrong, err := t.wrongLabels(ctx, t.executor.Query())

	state := func(value any) drift.State { return drift.State{{Path: drift.Path{labelField}, Value: value}} }

	switch {
	case errors.Is(err, fs.ErrNotExist):
		return state(drift.Skip{Reason: "restorecon is not installed"}), nil
	case err != nil:
		return state("as in the policy"), state(drift.UnknownFrom(err))
	}

	for _, w := range wrong {
		field := drift.Path{labelField, w.file}
		declared = append(declared, drift.Field{Path: field, Value: w.to})
		observed = append(observed, drift.Field{Path: field, Value: w.from})
	}

	return declared, observed
}

// relabel corrects the SELinux labels of the resource's files to those of the policy.
func (t *target) relabel(ctx context.Context) (changed bool, err error) {
	wrong, err := t.wrongLabels(ctx, t.executor.run)
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}

	for _, w := range wrong {
		// The undo command is riskier than the change. restorecon gives any file the label of its real path, but chcon
		// would put the old label on whatever it finds there. Paths makes a revert check the directory first.
		undo := host.UndoRecord{Command: []string{"chcon", "-h", "--", w.from, w.file}, Paths: []string{path.Dir(w.file)}}
		if err := t.Record(ctx, host.Change{UndoRecord: undo}); err != nil {
			return changed, err
		}
		if _, err := t.executor.run.Run(ctx, command.Cmd{Argv: []string{"restorecon", "--", w.file}}); err != nil {
			return changed, err
		}

		changed = true
	}

	return changed, err
}
