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
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/host"
)

// PruneVariable is the environment variable that tells an undo command (Command.Undo) that it runs
// to prune a resource, and not for a rollback or keel undo.
const PruneVariable = "KEEL_PRUNE"

// An ObjectState is the state of an object, in a form that only the object's handler understands. If the object does
// not exist, the state has the entry "ensure": "absent". A state may hold secrets.
type ObjectState map[string]string

// Absent reports whether the object does not exist.
func (s ObjectState) Absent() bool { return s["ensure"] == "absent" }

// Digest returns a hash of the state, for comparing it with another state later.
func (s ObjectState) Digest() string {
	sum := sha256.Sum256(fmt.Appendf(nil, "%q", s))
	return hex.EncodeToString(sum[:16])
}

// HasStates reports whether h can save the state of what it manages and restore it later, that is,
// whether h is a Restorer or an Editor.
func HasStates(h Handler) bool {
	_, restores := h.(Restorer)
	_, edits := h.(Editor)

	return restores || edits
}

// A Restorer is a handler that can save the state of something, such as a package or a user, and
// restore that state when the resource is pruned. It must also be a Describer. A handler does not
// need this interface if reverting its recorded file changes and commands is enough.
type Restorer interface {
	// Capture returns the current state of one object. It returns nil if the recorded changes are enough to prune the
	// object. req.Params is either the object's Object.Params or an earlier result of Capture.
	Capture(ctx context.Context, req Request) (ObjectState, error)

	// Restore returns an object to a captured state. With Object.PruneTogether, it receives the states of several
	// objects. It must be safe to repeat, and must record its changes as Ensure does. It must never give back access or
	// privileges, and returns a KeptError with the reason WouldGrant instead.
	Restore(ctx context.Context, c Call, states []ObjectState) error

	// PreviewPrune returns what Restore would do, and changes nothing. The preview may be zero, and may come together
	// with a KeptError.
	PreviewPrune(ctx context.Context, req Request, states []ObjectState) (Preview, error)
}

// A ServiceLister is a Restorer whose objects can install and start services, as Debian's packages do. If a rollback
// cannot remove such an object, it stops the new services whose configuration it has reverted.
type ServiceLister interface {
	// NewServices returns the full names of the systemd units that were installed together with the objects, or later.
	// states are the states of the objects before Keel changed them.
	NewServices(ctx context.Context, req Request, states []ObjectState) ([]string, error)
}

// An Undoer is a handler that can prune a resource from its parameters alone, for example by
// running the user's undo script. It must also be a Describer. Its Ensure should still call
// Call.RecordCommand, which keel undo needs to revert the pruning.
type Undoer interface {
	// Undo reverts what Ensure has changed. Pruning calls it instead of running Command.Undo, with the latest
	// Object.Params, once the files of the NodeConfig are pruned. It must be safe to repeat. For a Script, Undo must
	// record its own change.
	Undo(ctx context.Context, c Call) error

	// PreviewUndo returns what Undo would do, and changes nothing. See Restorer.PreviewPrune.
	PreviewUndo(ctx context.Context, req Request) (Preview, error)
}

// A Revoker is a Describer whose objects give access to the host. Pruning revokes the Object.Credentials of such an
// object, even if they worked before Keel managed them.
type Revoker interface {
	// Revoke makes the credentials stop working. It must be safe to repeat, and must record its changes as Ensure does.
	Revoke(ctx context.Context, c Call, id Claim, credentials []string) error
	// PreviewRevoke returns what Revoke would change, and changes nothing.
	PreviewRevoke(ctx context.Context, req Request, id Claim, credentials []string) ([]drift.Effect, error)
	// RemainingAccess returns a warning if the person to whom an object belongs can still log in or become root, or "".
	RemainingAccess(ctx context.Context, req Request, id Claim) string
}

// A Finder is a Describer that can check whether an object without a path, such as a user, still exists. Once the
// object is gone, Keel stops reporting it as orphaned.
type Finder interface {
	Exists(ctx context.Context, req Request, id Claim) (bool, error)
}

// A Checker is a Handler of files that can validate a file's content before that content is restored.
type Checker interface {
	// Check runs the command validator on the file at path, which is a temporary copy. It returns an error if the
	// command rejects the file.
	Check(ctx context.Context, c Call, validator, path string) error
}

// Validate checks the intended content of a file by running the validator command on a private copy. It does nothing if
// the handler is not a Checker, or if the command is empty. A dry run may call Validate, because it writes only to
// /run.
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

// An Editor is a handler that manages parts of a file, such as keys or blocks. Undo and pruning use
// its methods to restore one part without touching the rest of the file. The methods edit text only
// in memory.
//
// An Editor must also be a Describer, must name its file under the key "path" in parameters and
// states, and must set host.Attr.Reversal when it writes the file.
type Editor interface {
	Checker

	// Identify returns the entries of a state that identify the part, without its values. The result is stored in
	// host.Reversal.Objects.
	Identify(state ObjectState) map[string]string
	// PartIn returns the state of a part in a text. It returns nil if the changed lines are enough to revert the part.
	// The argument part is the part's Object.Params, a result of Identify, or an earlier result of PartIn.
	PartIn(part map[string]string, text []byte) (ObjectState, error)
	// WithPart returns the text with one part changed to the given state. The rest of the text is unchanged.
	WithPart(state ObjectState, text []byte) ([]byte, error)
	// Overlaps reports whether two different claims in the same file refer to the same part. For example, own may claim
	// a line literally, and other by a regular expression. lines are the lines that Keel has added or removed for own.
	Overlaps(req Request, own, other Claim, lines []string) (bool, error)
}

// A Superseder is a handler that can tell whether another file on the host still asks for a setting
// that is being pruned. For example, a second file in sysctl.d may set the same sysctl. It must
// also be a Describer.
type Superseder interface {
	// IsSuperseded reports whether such a file now asks for the same setting as the parameters did. If so, pruning does
	// not change the running system. By the time of the call, the object's own files are already restored.
	IsSuperseded(req Request) (bool, error)
}

// WouldGrant is the KeptError.Reason for not restoring something that would give someone access to the host.
const WouldGrant = "pruning never gives back access or privileges"

// KeptError is returned by Restore and Undo when they deliberately leave an object on the host. Pruning reports the
// object as kept, and continues.
type KeptError struct {
	Reason string
	// Only names the objects that were kept, if the others were restored. If it is empty, all objects were kept.
	Only []string
}

func (e *KeptError) Error() string { return e.Reason }

// A Tracker records the state of objects before a handler changes them, so that pruning can restore them.
type Tracker interface {
	// Track is called before the objects in req.Params are changed.
	Track(ctx context.Context, req Request) (Tracking, error)
}

// A Tracking records the changes that one call of Handler.Ensure makes, so that pruning can revert
// them later. Tracker.Track creates it.
type Tracking interface {
	host.Recorder

	// Done is called with the result of Ensure.
	Done(ctx context.Context, changed bool, failure error) error
}

// ensureTracked calls the handler's Ensure, and records its changes so that pruning can revert them
// later.
func (t *target) ensureTracked(ctx context.Context) (bool, error) {
	if t.spec.Tracker == nil {
		return t.spec.Handler.Ensure(ctx, t.call(ctx, nil))
	}

	// Each recorded change must be attributed to one object. So if the resource has several
	// objects, and the handler cannot capture their states, call Ensure once for each object.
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

// Request returns the handler's input for observing resource s: its parameters, and read-only
// access to the machine.
func (e *Executor) Request(s Spec) Request { return e.target(s).request() }

// Call returns the handler's input for pruning resource s: its parameters, and write access to the
// machine. After a change, the caller must call ForgetQueries.
func (e *Executor) Call(ctx context.Context, s Spec) Call {
	c := e.target(s).call(ctx, nil)
	c.prunes = true

	return c
}
