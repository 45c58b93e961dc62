package rollback

import (
	"context"
	"maps"
	"slices"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/host"
)

const (
	// SpecDir holds the transaction of the last keel spec apply.
	SpecDir = "/var/lib/keel/spec/last-apply"

	// specName is not a valid name for a NodeConfig.
	specName = "_spec"
)

// OpenSpec returns the transaction of keel spec apply. It fails with a *statefile.NewerError if a
// later release wrote its files.
func OpenSpec(tree *host.Tree, run command.Runner) (*Transaction, error) {
	t := Open(tree, run, specName)
	return t, t.checkFormat()
}

// UndoOptions configure Undo.
type UndoOptions struct {
	// Force overwrites files that have changed since.
	Force bool
	// Together lists files that must stay consistent. If one has changed since, none is restored.
	Together []string
	// Booted is set if systemd runs on the host, and must read the restored files.
	Booted bool
	// Check, if set, gets the text that each file would have, by path. Its error prevents the undo.
	// A file that would be removed is empty.
	Check func(files map[string]string) error
}

// An UndoReport lists the paths of an Undo, newest change first.
type UndoReport struct {
	Restored []string
	// Merged files keep the lines that others have changed since.
	Merged []string
	// Changed paths were left alone, because restoring them would destroy a later change.
	Changed []string
	// Held paths were left alone too, see UndoOptions.Together.
	Held []string
	// Kept directories hold files that others have put there.
	Kept []string
	// Commands were run.
	Commands []string
	// Problems lists what else could not be restored.
	Problems []string
}

// Undo reverts the log of an Idle transaction, long after it was made. Unlike the watchdog, it
// protects what has changed since. It can be interrupted and repeated. The caller must hold the host lock.
func (t *Transaction) Undo(ctx context.Context, o UndoOptions) (UndoReport, error) {
	r := reverter{Transaction: t, log: t.Log()}

	records, err := r.log.Records()
	r.note(err)

	records = slices.DeleteFunc(records, func(record *host.UndoRecord) bool { return record.Done })

	var result UndoReport
	held := r.holdChanged(records, o, &result)

	isSelected := func(record *host.UndoRecord) bool {
		return record.File == nil || !held[string(record.File.Path)]
	}

	if o.Check != nil {
		if err := o.Check(r.preview(records, held)); err != nil {
			return UndoReport{Changed: result.Changed}, err
		}
	}

	r.undo(ctx, records, func(record *host.UndoRecord) bool { return isSelected(record) && !record.Deferred })

	if o.Booted && len(records) > 0 {
		r.note(t.systemd().DaemonReload(ctx))
	}

	r.note(r.undo(ctx, records, isSelected)...) // also retries failures

	for _, record := range slices.Backward(records) {
		r.account(record, &result)
	}

	result.Problems = r.problems
	return result, ctx.Err()
}

// preview returns the text of the files after an undo. It omits those that are large or cannot be restored.
func (r *reverter) preview(records []*host.UndoRecord, held map[string]bool) map[string]string {
	const maxText = 16 << 20

	files := map[string]string{}
	for _, record := range slices.Backward(records) {
		if record.File == nil || held[string(record.File.Path)] {
			continue
		}

		path := string(record.File.Path)

		current, seen := files[path]
		if !seen {
			data, err := r.tree.Read(path, maxText)
			if err != nil && !host.IsMissing(err) {
				continue
			}

			current = string(data)
		}

		if text, err := r.log.Preview(record, current); err == nil {
			files[path] = text
		}
	}

	return files
}

// holdChanged returns the paths that must not be restored, and lists those that have changed since.
func (r *reverter) holdChanged(records []*host.UndoRecord, o UndoOptions, result *UndoReport) map[string]bool {
	divergences := r.divergences(records)

	held := map[string]bool{}
	for _, path := range slices.Sorted(maps.Keys(divergences)) {
		if divergences[path] == host.Conflicting && !o.Force {
			held[path] = true
			result.Changed = append(result.Changed, path)
		}
	}

	holdAll := slices.ContainsFunc(o.Together, func(path string) bool { return held[path] })

	for _, path := range slices.Sorted(maps.Keys(divergences)) {
		switch {
		case held[path]:
		case holdAll && slices.Contains(o.Together, path):
			held[path] = true
			result.Held = append(result.Held, path)
		case divergences[path] == host.Mergeable:
			result.Merged = append(result.Merged, path)
		}
	}

	for _, record := range records {
		if record.File != nil && divergences[string(record.File.Path)] == host.Conflicting {
			record.File.Shared = false // merging would leave both versions of a line
		}
	}

	return held
}

// divergences returns what has happened to each path since it was last changed.
func (r *reverter) divergences(records []*host.UndoRecord) map[string]host.Divergence {
	all := map[string]host.Divergence{}
	for _, record := range slices.Backward(records) {
		if record.File == nil {
			continue
		}

		// The newest record describes the current state. A merge needs the lines of older ones too.
		path := string(record.File.Path)
		if newer, seen := all[path]; seen && newer != host.Mergeable {
			continue
		}

		divergence, err := r.log.Since(record)
		r.note(err)

		all[path] = max(all[path], divergence)
	}

	return all
}

// account adds a record to the report.
func (r *reverter) account(record *host.UndoRecord, result *UndoReport) {
	switch {
	case record.Irreversible != "":
		r.note(r.log.MarkDone(record)) // it is reported once
	case !record.Done:
	case record.File == nil:
		result.Commands = append(result.Commands, command.Cmd{Argv: record.Command}.String())
	default:
		path := string(record.File.Path)
		info, err := r.tree.Lstat(path)

		if record.File.Absent && err == nil && info.IsDir() {
			result.Kept = append(result.Kept, path)
		} else if !slices.Contains(result.Restored, path) && !slices.Contains(result.Merged, path) {
			result.Restored = append(result.Restored, path)
		}
	}
}
