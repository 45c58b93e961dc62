package handler

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"path"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/host"
)

// PruneVariable is in the environment of each Command.Undo that prunes.
const PruneVariable = "KEEL_PRUNE"

// An ObjectState is the state of an object, in a form that only its handler knows. It has "ensure": "absent" if
// the object does not exist. It may hold secrets.
type ObjectState map[string]string

// Absent reports whether the object does not exist.
func (s ObjectState) Absent() bool { return s["ensure"] == "absent" }

// Digest returns a text that is the same only for equal states.
func (s ObjectState) Digest() string {
	sum := sha256.Sum256(fmt.Appendf(nil, "%q", s))
	return hex.EncodeToString(sum[:16])
}

// HasStates reports whether h is a Restorer or an Editor.
func HasStates(h Handler) bool {
	_, restores := h.(Restorer)
	_, edits := h.(Editor)

	return restores || edits
}

// A Restorer is a Describer that prunes an object by returning it to a state that it captured earlier. Packages and
// users need that, because restoring files would not undo them. For a handler that is neither a Restorer nor an
// Undoer, pruning reverts what Call.Tree and Call.RecordCommand have recorded.
type Restorer interface {
	// Capture returns the state of one object, or nil if the recorded changes suffice. The
	// parameters are its Object.Params, or an earlier result.
	Capture(ctx context.Context, req Request) (ObjectState, error)

	// Restore returns an object to its state, or several with Object.PruneTogether. It may be repeated.
	// It must record its changes as Ensure does. It must not give back access or privileges, but return a KeptError
	// with WouldGrant.
	Restore(ctx context.Context, c Call, states []ObjectState) error

	// PreviewPrune returns what Restore would do, and changes nothing. The preview may be zero, and may come together
	// with a KeptError.
	PreviewPrune(ctx context.Context, req Request, states []ObjectState) (Preview, error)
}

// An Undoer is a Describer that prunes an object with code of its own, and needs only the object's parameters for
// that. Ensure should still call Call.RecordCommand, or else the pruning cannot be undone.
type Undoer interface {
	// Undo reverts what Ensure has changed, in the place of Command.Undo. It gets the latest Object.Params, and runs
	// once the files of its NodeConfig are pruned. It may be repeated. For a Script it must record its own change.
	Undo(ctx context.Context, c Call) error

	// PreviewUndo is to Undo what Restorer.PreviewPrune is to Restore.
	PreviewUndo(ctx context.Context, req Request) (Preview, error)
}

// A Finder is a Describer that can check whether an object without a path, such as a user, still exists. Once the
// object is gone, Keel stops reporting it as orphaned.
type Finder interface {
	Exists(ctx context.Context, req Request, id Claim) (bool, error)
}

// A Checker is a Handler of files that can validate their restored content.
type Checker interface {
	// Check returns an error if the command validator rejects the copy of a file at path.
	Check(ctx context.Context, c Call, validator, path string) error
}

// Validate has h check a private copy of the content for a file, if h is a Checker and validator is not empty. A dry
// run may call it: it writes only to /run.
func (c Call) Validate(ctx context.Context, h Handler, validator, file string, content []byte) error {
	checker, ok := h.(Checker)
	if !ok || validator == "" {
		return nil
	}

	run := c.Run
	c.Run = command.RunnerFunc(func(ctx context.Context, cmd command.Cmd) ([]byte, error) {
		cmd.Query = true
		return run.Run(ctx, cmd)
	})

	return c.Tree.Own().Check(ctx, path.Base(file), bytes.NewReader(content), func(ctx context.Context, copied string) error {
		return checker.Check(ctx, c, validator, copied)
	})
}

// An Editor is a Describer whose objects are parts of a file, such as keys. It only edits texts in memory: package
// revert decides what goes back. Its parameters and states name the file in "path", and it writes with
// host.Attr.Reversal.
type Editor interface {
	Checker

	// Identify returns a state without its values, for host.Reversal.Objects.
	Identify(state ObjectState) map[string]string
	// PartIn returns the state of a part in a text, or nil if the changed lines suffice. part is its Object.Params,
	// its identity, or an earlier result.
	PartIn(part map[string]string, text []byte) (ObjectState, error)
	// WithPart returns a text in which a part has that state, and all else is as it was.
	WithPart(state ObjectState, text []byte) ([]byte, error)
	// Overlaps reports whether other, a part of the same file, covers in other words the part own, which has added or
	// removed the given lines.
	Overlaps(req Request, own, other Claim, lines []string) (bool, error)
}

// A Superseder is a Describer whose setting in the running system can also come from files that it does not manage.
type Superseder interface {
	// IsSuperseded reports whether such a file asks for what the parameters did. Pruning then leaves the running
	// system alone. The object's own files are already restored.
	IsSuperseded(req Request) (bool, error)
}

// WouldGrant is the reason for not restoring something that would let someone in.
const WouldGrant = "pruning never gives back access or privileges"

// KeptError is returned by Restore and Undo when they deliberately leave an object on the host. Pruning reports it,
// and goes on.
type KeptError struct {
	Reason string
	// Only describes the objects that stay, if others were restored.
	Only []string
}

func (e *KeptError) Error() string { return e.Reason }

// A Tracker records the state of objects before a handler changes them, so that pruning can restore them.
type Tracker interface {
	// Track is called before the objects in req.Params are changed.
	Track(ctx context.Context, req Request) (Tracking, error)
}

// A Tracking records, for a Tracker, the changes that one call of Handler.Ensure makes.
type Tracking interface {
	host.Recorder

	// Done is called with the result of Ensure.
	Done(ctx context.Context, changed bool, failure error) error
}

// ensureTracked calls Ensure, for one object at a time if its changes could not be told apart otherwise.
func (t *target) ensureTracked(ctx context.Context) (bool, error) {
	if t.spec.Tracker == nil {
		return t.spec.Handler.Ensure(ctx, t.call(ctx, nil))
	}

	objects := Describe(t.spec.Handler, t.spec.Params).Objects
	if HasStates(t.spec.Handler) || len(objects) < 2 {
		objects = []Object{{Params: t.spec.Params}}
	}

	return EnsureEach(objects, func(o Object) (bool, error) {
		request := t.request()
		request.Params = o.Params

		tracking, err := t.spec.Tracker.Track(ctx, request)
		if err != nil {
			return false, err
		}

		call := t.call(ctx, tracking)
		call.Params = o.Params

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

// Request returns the Request with which the handler of s observes the machine.
func (e *Executor) Request(s Spec) Request { return e.target(s).request() }

// Call returns the Call with which the handler of s prunes an object. Call ForgetQueries after a change.
func (e *Executor) Call(ctx context.Context, s Spec) Call {
	c := e.target(s).call(ctx, nil)
	c.prunes = true

	return c
}
