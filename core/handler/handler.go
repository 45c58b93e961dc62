// Package handler defines the interface that NodeConfig handlers implement, and adapts a
// handler to a target of the drift engine. Custom builds can implement the smaller Plain
// interface instead.
package handler

import (
	"context"
	"strings"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/statefile"
	"github.com/tlspu/keel/core/systemd"
)

// A Handler manages one kind of setting on a machine. It keeps no state between calls.
type Handler interface {
	// Name is the value of spec.type. It is lower case and must not change after a
	// release.
	Name() string
	// Validate checks parameters without access to the machine. Its error names the
	// invalid key. A value that contains "{{" is a template and always valid. Calls may
	// run concurrently.
	Validate(params map[string]string) error
	// Observe returns both sides in comparable form and changes nothing. Leave out
	// parameters that are policy, not state. After a successful Ensure both sides must
	// be equal.
	Observe(ctx context.Context, l Request) (declared, observed drift.State, err error)
	// Ensure makes the machine match the parameters and reports whether it changed
	// anything. A second call must return false, nil. changed must be correct even if
	// err is set. Return a *drift.Wait if the change must be retried later, for example
	// while another program holds a lock; that is not a failure.
	Ensure(ctx context.Context, c Call) (changed bool, err error)
}

// A Request holds a handler's parameters and its read-only access to the host.
type Request struct {
	ID     string            // of the target
	Params map[string]string // templates are filled in; read-only
	Files  *host.View
	Query  command.Runner // read-only; results are cached until something changes
	// Sensitive is set if parameters come from a Secret or are marked sensitive. Show
	// their content nowhere and keep files private.
	Sensitive bool
	// WithholdOutput is set if the NodeConfig has Secrets, which any command may read from a file and
	// print. Sensitive implies it.
	WithholdOutput bool
	// Triggered is set if a resource that a Follower watches has changed since the
	// Follower's last success, or is about to.
	Triggered bool
	// Verifier checks that started systemd units stay up.
	Verifier systemd.Verifier
	// Unclaimed filters files down to those that no other target claims (see Describer). It
	// returns an error if the claims are not fully known, in which case no file may be
	// removed.
	Unclaimed func(files []string) ([]string, error)
	// Listed returns the first of the files that the manifest of another target lists (see Describer),
	// and that target's name. Both are empty if there is none. It may be nil.
	Listed func(files []string) (file, by string)
}

// HidesOutput reports whether errors and fields must not show what a command prints.
func (l Request) HidesOutput() bool { return l.Sensitive || l.WithholdOutput }

// CheckIdle returns a *command.RunningError while a transient unit from an earlier,
// killed run is still active. The host's state is unknown until it exits.
func (l Request) CheckIdle(ctx context.Context, unit string) error {
	unit += ".service"
	if _, err := l.Files.Lstat("/run/systemd/transient/" + unit); host.IsMissing(err) {
		return nil
	}

	state, err := command.Systemd(l.Query).ActiveState(ctx, unit)
	if err != nil || state == "inactive" || state == "failed" {
		return err
	}

	return &command.RunningError{Unit: unit}
}

// A Call extends a Request with write access for the duration of one Ensure. The caller
// holds the host lock.
type Call struct {
	Request
	Tree *host.Tree
	Run  command.Runner
	// Settled returns a *drift.Wait while other targets are changing: one that claims an
	// unclaimed file may follow. Call it before removing such a file.
	Settled func() error
	// Note reports one sentence to the operator that is worth knowing but not an error.
	// It must not contain file content. Notes of Tree go there too.
	Note func(sentence string)

	root string
	undo host.Recorders
	redo func(argv []string) // may be nil
}

// A Reverter is a Handler whose changes a rollout can undo. Changes through Call.Tree are
// recorded automatically; for all others, Ensure must call OnRollback or AfterRollback first.
// A rollback reports a change of any other Handler as incomplete.
type Reverter interface {
	// Reversible reports whether correcting the drift in r can be undone.
	Reversible(params map[string]string, r drift.Report) bool
}

// AlwaysReversible can be embedded to implement Reverter.
type AlwaysReversible struct{}

// Reversible returns true.
func (AlwaysReversible) Reversible(map[string]string, drift.Report) bool { return true }

// OnRollback records the command that reverts the next change. A rollback runs these commands
// and restores files in reverse order. The command must also succeed if the change was never
// made or a reboot has reverted it. Pruning runs it too, with PruneVariable set.
func (c Call) OnRollback(ctx context.Context, argv ...string) error {
	return c.undo.Record(ctx, host.Change{UndoRecord: host.UndoRecord{Command: argv}})
}

// OnRollbackWithInput is like OnRollback, but appends the path of a private file with input to
// argv. Use it for data that may be secret.
func (c Call) OnRollbackWithInput(ctx context.Context, input string, argv ...string) error {
	return c.undo.Record(ctx, host.Change{UndoRecord: host.UndoRecord{Command: argv}, Input: strings.NewReader(input)})
}

// AfterRollback is like OnRollback, but the command runs once all files are restored and
// systemd has reloaded them.
func (c Call) AfterRollback(ctx context.Context, argv ...string) error {
	return c.undo.Record(ctx, host.Change{UndoRecord: host.UndoRecord{Command: argv, Deferred: true}})
}

// RepeatAfterRollback is like AfterRollback, for a command that derives something from files. Such
// commands run last, in the order in which they were recorded.
func (c Call) RepeatAfterRollback(ctx context.Context, argv ...string) error {
	return c.undo.Record(ctx, host.Change{UndoRecord: host.UndoRecord{Command: argv, Deferred: true, Repeat: true}})
}

// Param describes one parameter, for help, docs, warnings and keel explain. Kind is one
// of string, text, bool, int, duration, mode, path, user, list, enum:a|b|c.
type Param struct {
	Name     string
	Kind     string
	Default  string
	Help     string
	Required bool
	// Policy marks a parameter that says how to make a change, and not what the result is.
	// Declarations that differ only in these are equal.
	Policy bool
}

// Describer is a Handler that lists its parameters and what it owns on the machine.
// Every handler in plugins/all implements it.
//
// The first claim is the managed object itself, such as "package:nginx".
// "path:/etc/motd" is the path; "file:/etc/motd" is the file it leads to through
// symlinks; "path:~deploy/.ssh" is in the home of a user, as the machine has it. Two
// targets with the same claim conflict, unless they declare the same. "part:/etc/hosts" is a part of the
// file: it goes with other parts, but not with a path or file. The claims that follow it
// report which part, such as "line:^127", and are compared only within that file.
// After the part of a directory, "manifest:FILE" protects files in it from a purge: FILE is in
// ManifestFormat. Until it can be read, all files are protected.
type Describer interface {
	Params() []Param
	Claims(params map[string]string) []string
}

// ManifestFormat returns the format of the file that a "manifest:" claim names. Its key "files"
// holds an object whose keys are the relative paths of the protected files.
func ManifestFormat() statefile.Format {
	return statefile.Format{Version: 1, MaxSize: 64 << 20}
}

// A Splitter is a Describer whose parameters can name several objects, such as packages.
type Splitter interface {
	// Split returns the parameters for each object alone, in one spelling. They need not be valid.
	Split(params map[string]string) []map[string]string
}

// A Barrier is a Handler that manages nothing. The services of its NodeConfig restart at its place in the
// list, instead of at the end.
type Barrier interface {
	RestartsServices()
}

// A Follower is a Handler that acts when earlier resources of its NodeConfig change. See
// Request.Triggered.
type Follower interface {
	// Watches returns the names of those resources.
	Watches(params map[string]string) []string
}

// An Action is a Handler whose step is better described by what it does than by its fields.
type Action interface {
	// Step returns one short line for plans and errors. It is not called if the parameters
	// are sensitive.
	Step(params map[string]string) string
}

// A Commander is a Handler that changes the machine by running programs.
type Commander interface {
	// Commands returns the command lines that Ensure would run now. It changes nothing.
	Commands(ctx context.Context, l Request) ([][]string, error)
}

// Lenient is a Describer whose unknown parameters cause a warning instead of an error. It
// exists for compatibility, and new handlers should not implement it.
type Lenient interface {
	IgnoresUnknownParams()
}

// A Texter is a Handler that manages text: that of its first field. Texts returns it before and after Ensure, and
// changes nothing. It is not called if the parameters are sensitive. Withhold text that
// not every user of the machine may read.
type Texter interface {
	Texts(ctx context.Context, l Request) drift.Texts
}

// RebootRequiredError is returned by Ensure when the boot configuration is in place but the
// running system cannot be changed. The target stays drifted until the host reboots.
type RebootRequiredError struct{ Reason string }

func (e *RebootRequiredError) Error() string { return "reboot required: " + e.Reason }
