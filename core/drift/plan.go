package drift

import (
	"context"
	"fmt"
	"slices"
	"time"
)

// A Target is a managed resource with a declared and an observed state.
type Target interface {
	// ID names the target in logs, metrics and errors.
	ID() string
	// Observe returns the declared and the observed state in comparable form, and changes nothing. It may run
	// concurrently with other targets. It returns an error only if nothing could be observed. If this machine can never
	// have a field, declare the field as Skip; do not observe it as Unknown.
	Observe(ctx context.Context) (declared, observed State, err error)
}

// A Forgetter is a Target that caches observations. Ensure calls Forget after it has
// taken the lock, because another process may have changed the machine in the meantime.
type Forgetter interface {
	Forget()
}

// Forget drops the cached observations of a target, if the target is a Forgetter.
func Forget(t Target) {
	if f, ok := t.(Forgetter); ok {
		f.Forget()
	}
}

// A Planner is a Target that can list the steps that correct its drift. Ensure calls Plan if a
// declared field has drifted or is unreadable. Plan itself must change nothing.
//
// Every such field must be covered by the Writes of some step, or the run fails. That step either
// corrects the field (Do), explains why the difference is acceptable (Note), or fails the run
// (Refuse).
type Planner interface {
	Target
	Plan(ctx context.Context, r Report) ([]Step, error)
}

// A Step is one action of a plan, such as "write /etc/hosts". Exactly one of Do, Note and Refuse is set: Do makes a
// change, Note explains a difference that is no error, and Refuse gives the reason why a change cannot be made.
//
// Writes lists the fields that the step corrects, and a path in it covers all paths below. The engine refuses to call
// Do if one of those fields is unknown or has a Field.Note.
type Step struct {
	// Field groups steps that belong together. If a step fails, the engine skips the later steps with the same Field,
	// and undoes the earlier ones. A step with an empty Field belongs to no group.
	Field  string
	Text   string // such as "write /etc/hosts (mode 0644)"; never a secret
	Writes []Path
	// Title, if set, replaces Text and Detail in the list of changes that a command prints.
	Title string
	// Detail is appended to Text in a dry run.
	Detail string
	// Texts has the old and the new content of the files that the step changes, for a dry run. It must hold no secret.
	Texts []Texts
	// Effects, if set, returns what Do would change, as far as that is known beforehand. It changes nothing.
	Effects func(context.Context) []Effect
	// Internal is set if the step changes only Keel's own records. Irreversible is set if a rollback cannot revert the
	// step.
	Internal     bool
	Irreversible bool
	// OwnErrors stops the engine from prefixing the step's errors with Text. Set it if those errors already name their
	// object.
	OwnErrors bool
	// AllowUnknown lets the step write a field that is unknown. Set it if Do observes the field itself before it
	// writes. A field with a note is still refused.
	AllowUnknown bool
	// Deferred postpones the step until all targets of the pass have made their other changes. If a deferred step
	// fails, only other deferred steps are undone.
	Deferred bool
	Note     string
	Refuse   string
	// Do runs one command or one write, and must set its own timeout. Cancelling the run does not cancel Do, but the
	// deadline of the run applies.
	Do func(context.Context) (changed bool, err error)
	// DryRun returns the reason why Do would fail. Only a dry run calls it. It changes nothing.
	DryRun func(context.Context) error
	// Verify, if set, confirms the effect of a successful Do. For a deferred step, it runs after the deferred steps of
	// all targets in the pass, so that their waits overlap. If Verify fails, the step is reported as failed and
	// unchanged.
	Verify func(context.Context) error
	// Undo reverts Do when a later step with the same Field fails. It must set its own timeout. If Undo is nil, the
	// change is not reverted.
	Undo func(context.Context) error
}

// Acts reports whether any of the steps would change something, that is, has a Do function.
func Acts(steps []Step) bool {
	return slices.ContainsFunc(steps, func(s Step) bool { return s.Do != nil })
}

// Outcome is the result of one step. A refused step counts as failed.
type Outcome struct {
	Step    Step
	Changed bool
	Skipped bool // not tried: an earlier step of its field failed, or the run was cancelled
	Undone  bool // changed, then undone because a later step of its field failed
	Refused string
	Err     error

	// namesField is set if Refused names a field, so that an error need not name the step too.
	namesField bool
}

// Failed reports whether the step was refused or returned an error.
func (o Outcome) Failed() bool { return o.Refused != "" || o.Err != nil }

// A Hook is called before and after each step that is tried, for output and for crash tests. Before the step, the
// outcome is nil. An error from that call keeps the step from running, and becomes the step's error. After the step,
// the hook receives the outcome, and its error is ignored.
type Hook func(ctx context.Context, i int, s Step, o *Outcome) error

// Wait is an error with which a target asks to be run again later, for example because dpkg is busy. Until is the time
// of the next run. Waiting becomes a failure only once it has lasted for the duration in GiveUp; 0 means no limit.
type Wait struct {
	Until  time.Time
	Reason string
	GiveUp time.Duration
}

func (w *Wait) Error() string {
	return fmt.Sprintf("waits until %s: %s", w.Until.UTC().Format(time.RFC3339), w.Reason)
}

// Panic is the error for a panic in a target or a step. The error's text includes Value. Stack is only for the log.
type Panic struct {
	Value any
	Stack []byte
}

func (p *Panic) Error() string {
	return fmt.Sprintf("panic: %v (a bug in Keel; please report it)", p.Value)
}
