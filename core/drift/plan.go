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
	// Observe returns both sides in comparable form and changes nothing. It may run
	// concurrently with other targets. It fails only if nothing could be observed.
	// Declare a field that this machine can never have as Skip; do not observe it as
	// Unknown.
	Observe(ctx context.Context) (declared, observed State, err error)
}

// A Forgetter is a Target that caches observations. Ensure calls Forget after it has
// taken the lock, because another process may have changed the machine in the meantime.
type Forgetter interface {
	Forget()
}

// Forget drops what a target caches, if it is a Forgetter.
func Forget(t Target) {
	if f, ok := t.(Forgetter); ok {
		f.Forget()
	}
}

// A Planner is a Target that can plan the steps that correct its drift. Ensure calls Plan if a declared field is not
// the same. Plan itself changes nothing.
//
// Each such field must be covered by the Writes of a step. A field under Do must be the
// same afterwards. A field under Note is reported without an error. A field under Refuse,
// or under no step, is an error.
type Planner interface {
	Target
	Plan(ctx context.Context, r Report) ([]Step, error)
}

// A Step is one action of a plan, such as "write /etc/hosts". Exactly one of Do, Note and Refuse is set. A path in
// Writes covers all paths below it. The engine refuses a Do that writes a field with a note or an unknown field.
type Step struct {
	Field  string // a failed step skips the rest of its field and undoes what the field changed; empty: no field
	Text   string // such as "write /etc/hosts (mode 0644)"; never a secret
	Writes []Path
	// Title, if set, replaces Text and Detail in the list of changes that a command prints.
	Title string
	// Detail is appended to Text in a dry run.
	Detail string
	// Texts are the files that the step changes, for a dry run. They hold no secret.
	Texts []Texts
	// Effects, if set, returns what Do would change, as far as that is known beforehand. It changes nothing.
	Effects func(context.Context) []Effect
	// Internal steps change only Keel's own records. Irreversible ones survive a rollback.
	Internal     bool
	Irreversible bool
	// OwnErrors leaves Text out of an error. Set it if the errors of the step name their object.
	OwnErrors bool
	// AllowUnknown reports that Do observes the field itself before it writes, so the engine allows it
	// for an unknown field. A field with a note is still refused.
	AllowUnknown bool
	// Deferred steps run after the changes of all targets of a pass. A failed deferred step
	// undoes only deferred steps.
	Deferred bool
	Note     string
	Refuse   string
	// Do runs one command or one write, with its own deadline. Cancelling the run does
	// not cancel it, but the deadline of the run applies.
	Do func(context.Context) (changed bool, err error)
	// DryRun returns the reason why Do would fail. Only a dry run calls it. It changes nothing.
	DryRun func(context.Context) error
	// Verify, if set, confirms the effect of a successful Do. For a deferred step it runs after the deferred steps of
	// all targets in a pass, so that their waits overlap. Its error becomes the step's error, and the step then counts
	// as unchanged.
	Verify func(context.Context) error
	// Undo reverts Do, with its own deadline. If it is nil, the change stays when a
	// later step of the field fails.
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
}

// Failed reports whether the step was refused or returned an error.
func (o Outcome) Failed() bool { return o.Refused != "" || o.Err != nil }

// Hook is called before (o is nil) and after each step that is tried, for output and
// crash tests. An error before the step keeps it from running and becomes the step's
// error. An error after the step is ignored.
type Hook func(ctx context.Context, i int, s Step, o *Outcome) error

// Wait is the error by which a target asks to be run again at Until, for example because dpkg is busy. It is not a
// failure unless the target is still waiting after the duration GiveUp; 0 means no limit.
type Wait struct {
	Until  time.Time
	Reason string
	GiveUp time.Duration
}

func (w *Wait) Error() string {
	return fmt.Sprintf("waits until %s: %s", w.Until.UTC().Format(time.RFC3339), w.Reason)
}

// Panic is the error for a panic in a target or a step. The error text has the value;
// Stack is for the log.
type Panic struct {
	Value any
	Stack []byte
}

func (p *Panic) Error() string {
	return fmt.Sprintf("panic: %v (a bug in Keel; please report it)", p.Value)
}
