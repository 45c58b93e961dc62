package rollback

import (
	"context"
	"errors"
	"slices"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/report"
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
	// Booted is set if systemd runs on the host, and must read the restored files.
	Booted bool
}

// An UndoReport lists the paths of an Undo, newest change first.
type UndoReport struct {
	Restored []string
	// Merged files keep the lines that others have changed since.
	Merged []string
	// Changed paths were left alone, because restoring them would destroy a later change.
	Changed []string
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
	held := r.holdChanged(records, o.Force, &result)

	isSelected := func(record *host.UndoRecord) bool {
		return record.File == nil || !held[string(record.File.Path)]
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

// holdChanged returns the paths that must not be restored, and lists those that have changed since.
func (r *reverter) holdChanged(records []*host.UndoRecord, force bool, result *UndoReport) map[string]bool {
	held := map[string]bool{}
	divergences := map[string]host.Divergence{}

	for _, record := range slices.Backward(records) {
		if record.File == nil {
			continue
		}

		path := string(record.File.Path)

		if _, seen := divergences[path]; !seen { // only the newest record describes the current state
			divergence, err := r.log.Since(record)
			divergences[path] = divergence

			switch {
			case divergence == host.Mergeable:
				result.Merged = append(result.Merged, path)
			case divergence == host.Untouched, force:
			case err != nil:
				held[path] = true
				r.note(errors.New("not restored: " + report.OneLine(err)))
			default:
				held[path] = true
				result.Changed = append(result.Changed, path)
			}
		}

		if divergences[path] == host.Conflicting {
			record.File.Shared = false // merging would leave both versions of a line
		}
	}

	return held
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
