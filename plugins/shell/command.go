// Package shell implements the handlers that run shell scripts on the host. [Handler], of the type "command", runs a
// script that changes the host when its guards say that this is needed. [Assert] runs a read-only script and checks the
// result.
//
// Package plugins/all registers the handlers, and package nodeconfig calls them for the resources of a NodeConfig.
package shell

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
)

const (
	defaultTimeout = 5 * time.Minute
	maxTimeout     = 50 * time.Minute // below the agent's time limit for a run
	guardTimeout   = time.Minute

	// unit is the transient systemd unit that runs a command, so that the command continues if Keel exits.
	unit = "keel-command"
	// wrapper runs the script $1, and removes the failure marker $2 if the script succeeds. The wrapper removes the
	// marker itself, because Keel may have exited by then. It also turns four signals into a failure, because systemd
	// treats a process that dies from one of them as successful.
	wrapper = `trap 'exit 143' HUP INT PIPE TERM; sh -ec "$1"; rm -f -- "$2" || true`
)

// Handler runs a shell command when its conditions, such as the parameters "creates" and "unless", say that the command
// is needed.
type Handler struct{ now func() time.Time }

// New returns the handler.
func New() Handler { return Handler{time.Now} } //nolint:forbidigo // the field is the clock

// Name returns "command".
func (Handler) Name() string { return "command" }

// Params lists the parameters.
func (Handler) Params() []handler.Param {
	return []handler.Param{
		{
			Name:     "command",
			Kind:     "string",
			Required: true,
			Help:     `The script to run with "sh -e". It needs at least one guard: creates, unless or onChange. It runs only if all guards allow it.`,
		},
		{
			Name: "creates",
			Kind: "path",
			Help: `A path that the command creates. The command does not run if it exists.`,
		},
		{
			Name: "unless",
			Kind: "string",
			Help: `A read-only script. Exit status 0 skips the command, 1 allows it, and any other is an error. keel diff and dry runs run it too.`,
		},
		{
			Name: "onChange",
			Kind: "list",
			Help: `Names of earlier resources. The command runs after any of them has changed.`,
		},
		{
			Name:    "timeout",
			Policy:  true,
			Kind:    "duration",
			Default: "5m",
			Help:    `How long the command may run, up to 50m. The limit also applies to the unless script, which never runs longer than 1m.`,
		},
		{
			Name: "undo",
			Kind: "string",
			Help: `A script that reverts the command. A resource with undo needs a name. A rollback and pruning run the script after the files are restored, and before new packages and accounts are removed. Without undo, pruning runs nothing, and a rollback only repeats a command that has onChange and no creates.`,
		},
	}
}

// Describe reports the script that the resource runs, the resources that trigger it, and the path
// that it creates, if that is declared. Other resources may manage that path too.
func (Handler) Describe(params map[string]string) handler.Resource {
	guard := cmp.Or(params["creates"], params["unless"])

	o := handler.Object{Script: &handler.Script{Text: params["command"], Undo: params["undo"], Guard: guard}}
	if creates, ok := params["creates"]; ok {
		o.ID = handler.Part(creates, "command", "creates "+creates)
	}

	return handler.Resource{
		Objects: []handler.Object{o},
		Watches: handler.List(params["onChange"]),
		Step:    "run " + excerpt(params["command"]),
	}
}

// Reversible implements handler.Reverter. A command can be undone if it has an undo script, or if running it again on
// the restored files reverts it.
func (Handler) Reversible(params map[string]string, _ drift.Report) bool {
	return params["undo"] != "" || repeatable(params)
}

// repeatable reports whether Keel can undo a command by restoring the files and running the command again. That is
// assumed for a command with "onChange", which derives something from the files that it watches, as
// update-ca-certificates does. It does not hold for a command with "creates", because the created path would remain.
func repeatable(params map[string]string) bool {
	return params["onChange"] != "" && params["creates"] == ""
}

// recordUndo records how a rollback reverts the command: by running its undo script, or by repeating the command. It
// records nothing if neither applies.
func recordUndo(ctx context.Context, c handler.Call, want desired) error {
	switch {
	case c.Params["undo"] != "":
		// Do not use RecordCommand here. It also records a redo command, and reverting an undo must not run an
		// arbitrary script a second time.
		undo := []string{"env", home(c.Files), "sh", "-ec", c.Params["undo"]}
		return c.Record(ctx, host.Change{UndoRecord: host.UndoRecord{Command: undo, Deferred: true}})
	case repeatable(c.Params):
		return recordRepetition(ctx, c, want)
	}

	return nil
}

func recordRepetition(ctx context.Context, c handler.Call, want desired) error {
	const guarded = `sh -ec "$2" >/dev/null 2>&1 || exec sh -ec "$1"`

	unless := cmp.Or(want.unless, "false")
	argv := []string{"env", home(c.Files), "sh", "-c", guarded, "sh", want.script, unless}

	return c.RecordCommand(ctx, handler.Command{Do: argv, Repeat: true})
}

// PreviewUndo implements handler.Undoer. It returns the undo script, or a *handler.KeptError if there is none.
func (Handler) PreviewUndo(_ context.Context, req handler.Request) (handler.Preview, error) {
	script := req.Params["undo"]
	if script == "" {
		return handler.Preview{}, &handler.KeptError{Reason: noUndo}
	}

	return handler.Preview{Commands: [][]string{{"sh", "-ec", script}}, Loss: "its undo script runs"}, nil
}

const noUndo = "it has no undo script"

// Undo runs the undo script of a command that is being pruned, or returns a *handler.KeptError if
// there is none. It implements handler.Undoer.
//
// If another resource still needs the command's effect, Undo reruns the command instead, so that it
// picks up the pruned files. A command with a "creates" or "unless" condition is then left alone.
func (Handler) Undo(ctx context.Context, c handler.Call) error {
	want, err := read(c.Values())
	if err != nil {
		return err
	}

	script := c.Params["undo"]
	isGuarded := want.creates+want.unless != ""

	// Without an undo script, do not even rerun the command. It may be unsafe to repeat, such as a
	// data import.
	switch {
	case script == "":
		return &handler.KeptError{Reason: noUndo}
	case c.StillNeeded && isGuarded:
		return &handler.KeptError{Reason: "another resource needs its effect"}
	case c.StillNeeded:
		script = want.script
	}

	if err := recordRepetition(ctx, c, want); err != nil {
		return err
	}

	out, err := c.Run.Run(ctx, command.Cmd{
		Argv:    []string{"sh", "-ec", script},
		Env:     []string{home(c.Files)},
		Timeout: want.timeout,
		Finish:  true,
		Unit:    unit,
	})

	return explain("undo", out, err, want.timeout, c.HidesOutput())
}

// Validate reports every missing or invalid parameter.
func (Handler) Validate(params map[string]string) error {
	_, err := read(&handler.Values{Params: params, Raw: true})
	return err
}

type desired struct {
	script   string
	creates  string
	unless   string
	onChange bool
	timeout  time.Duration
}

func read(v *handler.Values) (desired, error) {
	want := desired{creates: v.Path("creates"), timeout: v.Duration("timeout", defaultTimeout, maxTimeout)}
	want.script, _ = v.Required("command", "update-ca-certificates")
	want.unless, _ = v.Get("unless")
	_, want.onChange = v.Params["onChange"]

	checkScripts(v, "command", "unless", "onChange", "undo")

	if v.Params["creates"]+v.Params["unless"]+v.Params["onChange"] == "" {
		v.Fail("command", "needs a guard, or it would run on every pass: set creates, unless or onChange")
	}

	return want, v.Err()
}

// Observe returns the field "state", which is "done" unless the command has to run.
func (h Handler) Observe(ctx context.Context, req handler.Request) (declared, observed drift.State, err error) {
	w, err := read(req.Values())
	if err != nil {
		return nil, nil, err
	}
	if err := ctx.Err(); err != nil {
		return nil, nil, err
	}

	err = req.CheckIdle(ctx, unit)
	if errors.As(err, new(*command.RunningError)) {
		return nil, nil, &drift.Wait{
			Until:  h.now().Add(2 * time.Second),
			Reason: "a command is still running in " + unit + ".service",
			GiveUp: time.Hour,
		}
	}

	if err != nil {
		return nil, nil, err
	}

	want := drift.Field{Path: drift.Path{"state"}, Value: "done"}
	got := want
	if w.onChange && !req.Triggered {
		return drift.State{want}, drift.State{got}, nil
	}

	reason, err := w.due(ctx, req)
	if err != nil {
		got.Value = drift.UnknownFrom(err)
	} else if reason != "" {
		got.Value = "pending"
		got.Hint = reason
	} else if _, err := req.Files.Lstat(w.failureMarker(req)); err == nil {
		got.Value = "failed"
		got.Note = "the command failed or was interrupted after satisfying its guard: undo its partial result, or accept it by removing " +
			w.failureMarker(req)
	} else if !host.IsMissing(err) {
		got.Value = drift.UnknownFrom(err)
	}

	return drift.State{want}, drift.State{got}, nil
}

// failureMarker returns the path of a file that exists from the start of the command until the command succeeds.
// Without the marker, a half-written file at the "creates" path would look like success on the next run. The marker's
// name depends on the command's condition and not on the script, so that editing the script does not clear the failure.
func (d desired) failureMarker(req handler.Request) string {
	sum := sha256.Sum256([]byte(req.ID + "\x00" + cmp.Or(d.creates, d.unless)))
	return fmt.Sprintf("/var/lib/keel/failed-commands/%x", sum[:8])
}

// due evaluates the conditions in the parameters "creates" and "unless". It returns the reason why the command must
// run, or "" if a condition says that the command is not needed.
func (d desired) due(ctx context.Context, req handler.Request) (reason string, err error) {
	reason = "a watched resource changes"
	if d.creates != "" {
		if _, err := req.Files.Stat(d.creates); !host.IsMissing(err) {
			return "", err
		}

		reason = d.creates + " does not exist"
	}

	if d.unless == "" {
		return reason, nil
	}

	timeout := min(d.timeout, guardTimeout)

	// A Runner returns standard error only after a failure. Redirect it to standard output, so that a "not found"
	// message is seen whatever the exit status is.
	out, err := req.Query.Run(ctx, command.Cmd{
		Argv:    []string{"sh", "-ec", "exec 2>&1 >/dev/null; " + d.unless},
		Env:     []string{home(req.Files)},
		Query:   true,
		Timeout: timeout,
	})

	if message := notFound.Find(out); message != nil {
		err = &command.ExitError{Code: 127, Stderr: string(message)}
	}

	if exit, ok := errors.AsType[*command.ExitError](err); ok && exit.Code == 1 {
		return "unless exits with status 1", nil
	}

	return "", explain("unless", out, err, timeout, req.HidesOutput())
}

// Ensure runs the command if it is needed. It then checks that the conditions "creates" and "unless" no longer ask for
// a run.
func (h Handler) Ensure(ctx context.Context, c handler.Call) (changed bool, err error) {
	c.Query = c.Run // bypass the query cache
	declared, observed, err := h.Observe(ctx, c.Request)
	if err != nil {
		return false, err
	}

	report := drift.Compare(declared, observed)
	if err := report.Refusal(); err != nil || report.InSync() {
		return false, err
	}

	want, _ := read(c.Values()) // Observe has validated the parameters

	if err := recordUndo(ctx, c, want); err != nil {
		return false, err
	}

	marker := want.failureMarker(c.Request)
	guarded := want.creates+want.unless != ""
	if guarded {
		_, err := c.Tree.Own().Put(ctx, marker, strings.NewReader(c.ID+"\n"), host.Attr{Parents: 0o755})
		if err != nil {
			return false, err
		}
	}

	argv := []string{"sh", "-ec", wrapper, "sh", want.script, "." + marker} // the working directory is the host's root
	out, err := c.Run.Run(ctx, command.Cmd{
		Argv:    argv,
		Env:     []string{home(c.Files)},
		Timeout: want.timeout,
		Finish:  true,
		Unit:    unit,
	})

	ran := err == nil || errors.As(err, new(*command.ExitError)) || errors.Is(err, context.DeadlineExceeded)
	err = explain("command", out, err, want.timeout, c.HidesOutput())

	if !ran || !guarded {
		return ran, err
	}

	reason, guardErr := want.due(ctx, c.Request)
	if err == nil || reason != "" { // the marker is only needed if a failed command has satisfied its guard
		_, removeErr := c.Tree.Own().Remove(marker)
		guardErr = cmp.Or(guardErr, removeErr)
	}

	if err == nil && reason != "" {
		err = fmt.Errorf("%s although the command succeeded: correct the command or its guard", reason)
	}

	return true, cmp.Or(err, guardErr)
}
