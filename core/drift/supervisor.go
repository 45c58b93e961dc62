package drift

import (
	"context"
	"io/fs"
)

// A Supervisor can refuse a target's plan before it runs, and roll its changes back afterwards, for example to
// prevent a lockout. The engine calls it on the goroutine of the run.
type Supervisor interface {
	// Admit is called with each plan that acts, also in a dry run. After an error, no step runs.
	Admit(ctx context.Context, t Target, steps []Step) error
	// Supervise calls part, which is a part of a run that holds the lock, and returns the error of its failed
	// steps. An error of Supervise ends the run. reverted
	// reports that the Supervisor has then rolled back all changes of the run.
	Supervise(ctx context.Context, t Target, part func() error) (reverted bool, err error)
	// Conclude gets the error of a finished run, which may be nil, and returns the one to report.
	Conclude(t Target, err error) error
}

// An Effect is a change that a step would make: to the file at Path, or by a Command. It may hold secrets,
// and is never shown.
type Effect struct {
	Path string
	// Follow is set if a symlink at Path stays, and its target changes.
	Follow bool
	Absent bool
	Link   string
	// Each of the following fields is nil if the step leaves it unchanged.
	Content []byte
	Mode    *fs.FileMode
	UID     *int
	GID     *int
	// Base is set if Content is an edit of this text, which other steps may edit too.
	Base []byte
	// Validator is the command that must accept Content, or "".
	Validator string

	Command []string
	// Subject is set instead of all other fields. It names what changes, as in "unit ssh.service", or is a script.
	Subject string
	// NoUndo is set with Subject for a script that has no undo script.
	NoUndo bool
	// Package is the name of a package that becomes Absent.
	Package string
	// Unknown is set instead of all other fields for a step that can do anything, such as a script.
	Unknown bool
}

// EffectsOf returns the known effects of steps, in order.
func EffectsOf(ctx context.Context, steps []Step) (all []Effect) {
	for _, s := range steps {
		if s.Effects != nil {
			all = append(all, s.Effects(ctx)...)
		}
	}

	return all
}

// MarkUndone records that the changes of the run were rolled back.
func (r *Result) MarkUndone() {
	r.Changed = false
	r.After = nil

	for i, o := range r.Steps {
		r.Steps[i].Undone = o.Changed
	}
}
