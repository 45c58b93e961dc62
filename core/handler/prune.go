package handler

import (
	"context"
	"errors"

	"github.com/tlspu/keel/core/host"
)

// PruneVariable is in the environment of the commands from Call.OnRollback when they prune.
const PruneVariable = "KEEL_PRUNE"

// ToRedo names a command that repeats the next change. Call it beside OnRollback. If the change is
// pruned, and that is rolled back, the command runs once all files are in place again.
func (c Call) ToRedo(argv ...string) {
	if c.redo != nil {
		c.redo(argv)
	}
}

// A Snapshot is the state of an object, in a form that only its handler knows. It has "ensure": "absent" if
// the object does not exist. It may hold secrets.
type Snapshot map[string]string

// Absent reports whether the object does not exist.
func (s Snapshot) Absent() bool { return s["ensure"] == "absent" }

// A Restorer is a Handler that prunes by itself, because restoring files or lines would not do. For
// other handlers, pruning reverts what Call.Tree and Call.OnRollback have recorded.
type Restorer interface {
	// Snapshot returns the state of one object, or nil if the recorded changes suffice. The
	// parameters are those of Split, or an earlier Snapshot.
	Snapshot(ctx context.Context, l Request) (Snapshot, error)

	// Restore returns the objects of one resource to their snapshots. It may be repeated.
	Restore(ctx context.Context, c Call, snapshots []Snapshot) error
}

// A Checker is a Handler with a validate parameter. Pruning runs it on a file whose lines it restores.
type Checker interface {
	// Check returns an error if the command in c.Params rejects the file at path.
	Check(ctx context.Context, c Call, path string) error
}

// An Overlapper is a Handler whose claims within a file can mean the same text in other words.
type Overlapper interface {
	// Overlaps reports whether the claim other covers an object with the claim own, which has added or
	// removed lines in file.
	Overlaps(l Request, file, own, other string, lines []string) (bool, error)
}

// An Undoer is a Handler whose parameters say how to prune its change.
type Undoer interface {
	// Undo runs once the files of its NodeConfig are pruned. It may be repeated.
	Undo(ctx context.Context, c Call) error
}

// KeptError is returned by Restore and Undo for what stays on the host. Pruning reports it, and goes on.
type KeptError struct {
	Reason string
	// Only describes the objects that stay, if others were restored.
	Only []string
}

func (e *KeptError) Error() string { return e.Reason }

// A Tracker keeps what a resource replaces, so that it can be pruned.
type Tracker interface {
	// Track is called before the objects in l.Params are changed.
	Track(ctx context.Context, l Request) (Tracking, error)
}

// A Tracking follows one call of Ensure.
type Tracking interface {
	host.Recorder

	// Redo receives the commands of Call.ToRedo.
	Redo(argv []string)

	// Done is called with the result of Ensure.
	Done(ctx context.Context, changed bool, failure error) error
}

// ensureTracked calls Ensure, for one object at a time if its changes could not be told apart otherwise.
func (t *target) ensureTracked(ctx context.Context) (bool, error) {
	if t.spec.Tracker == nil {
		return t.spec.Handler.Ensure(ctx, t.call(ctx, nil))
	}

	each := Split(t.spec.Handler, t.spec.Params)
	if _, restores := t.spec.Handler.(Restorer); restores || len(each) == 1 {
		each = []map[string]string{t.spec.Params}
	}

	return EnsureEach(each, func(params map[string]string) (bool, error) {
		request := t.request()
		request.Params = params

		tracking, err := t.spec.Tracker.Track(ctx, request)
		if err != nil {
			return false, err
		}

		call := t.call(ctx, tracking)
		call.Params = params

		changed, err := t.spec.Handler.Ensure(ctx, call)
		if changed || err != nil {
			t.Forget()
		}

		if doneErr := tracking.Done(ctx, changed, err); doneErr != nil {
			err = errors.Join(err, doneErr)
		}

		return changed, err
	})
}

// Request returns what the handler of s gets to observe the machine.
func (m *Host) Request(s Spec) Request { return m.target(s).request() }

// Call returns what the handler of s gets to change the machine. Call ForgetQueries after a change.
func (m *Host) Call(ctx context.Context, s Spec) Call { return m.target(s).call(ctx, nil) }

// UndoLog returns the log of WithUndo, or nil.
func (m *Host) UndoLog() *host.UndoLog { return m.undo }
