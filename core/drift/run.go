package drift

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"runtime/debug"

	"github.com/tlspu/keel/core/wait"
)

// Run runs the steps in order. If a step fails, Run skips the rest of its field and
// undoes the field's changes in reverse order; other fields continue. A panic becomes
// the error of its step and undoes nothing. Once ctx is done, Run starts no further
// step and undoes nothing: the next run finds what was done.
func Run(ctx context.Context, r Report, steps []Step, h Hook) []Outcome {
	return resume(ctx, r, nil, steps, h)
}

// resume is Run after earlier steps. It returns only the outcomes of steps.
func resume(ctx context.Context, r Report, earlier []Outcome, steps []Step, h Hook) []Outcome {
	run := runner{
		ctx:      ctx,
		report:   r,
		hook:     h,
		failed:   map[string]bool{},
		outcomes: make([]Outcome, 0, len(steps)),
	}
	for _, o := range earlier {
		if field := o.Step.Field; field != "" && o.Failed() {
			run.failed[field] = true
		}
	}

	for i, s := range steps {
		o := Outcome{Step: s}
		switch {
		case ctx.Err() != nil:
			o.Skipped = true
			o.Err = ctx.Err()
		case run.failed[s.Field]:
			o.Skipped = true
		default:
			run.step(len(earlier)+i, &o)
		}

		run.outcomes = append(run.outcomes, o)
		if o.Failed() && !o.Skipped {
			run.fail(s.Field, o.Err)
		}
	}

	return run.outcomes
}

type runner struct {
	ctx      context.Context
	report   Report
	hook     Hook
	failed   map[string]bool // by field
	outcomes []Outcome
}

// step runs one step, or refuses it.
func (r *runner) step(i int, o *Outcome) {
	o.Refused, o.Err = refusal(r.report, o.Step)
	if o.Failed() || o.Step.Do == nil {
		return
	}

	ctx, cancel := withoutCancel(r.ctx)
	defer cancel()

	o.Err = recoverPanic(func() (err error) {
		if r.hook != nil {
			if err := r.hook(r.ctx, i, o.Step, nil); err != nil {
				return err
			}
		}

		defer wait.Announce(ctx, cmp.Or(o.Step.Title, o.Step.Text))()

		o.Changed, err = o.Step.Do(ctx)
		return err
	})

	if r.hook != nil {
		_ = r.hook(r.ctx, i, o.Step, o) // Hook documents that this error is ignored
	}
}

// refusal returns the reason why a step must not run: it refuses itself, or it writes a field that
// is unknown or has a note. A step without exactly one of Do, Note and Refuse is an
// error.
func refusal(report Report, s Step) (refused string, err error) {
	kinds := 0
	for _, set := range []bool{s.Do != nil, s.Note != "", s.Refuse != ""} {
		if set {
			kinds++
		}
	}

	switch {
	case kinds != 1:
		return "", fmt.Errorf("step %q must have exactly one of Do, Note and Refuse (a bug in Keel)", s.Text)
	case s.Refuse != "":
		return s.Refuse, nil
	case s.Do == nil:
		return "", nil
	}

	for _, f := range report {
		if !touches(s, f.Path) {
			continue
		}
		if f.Note != "" && s.OwnErrors {
			return f.Note, nil
		}
		if f.Note != "" {
			return fmt.Sprintf("cannot change %s: %s", f.Path, f.Note), nil
		}
		if f.blocked() && !s.AllowUnknown {
			return fmt.Sprintf("%s is unknown: %s", f.Path, f.Reason), nil
		}
	}

	return "", nil
}

// touches reports whether step s writes the field p or a part of it.
func touches(s Step, p Path) bool {
	for _, w := range s.Writes {
		if w.Covers(p) || p.Covers(w) {
			return true
		}
	}

	return false
}

// fail undoes the changes of a field, newest first, unless the step panicked. Without a
// field only the failed step itself is undone.
func (r *runner) fail(field string, cause error) {
	last := len(r.outcomes) - 1
	first := last
	if field != "" {
		r.failed[field] = true
		first = 0
	}

	if _, panicked := errors.AsType[*Panic](cause); panicked {
		return
	}

	ctx := context.WithoutCancel(r.ctx)
	for i := last; i >= first; i-- {
		o := &r.outcomes[i]
		undoable := o.Changed && !o.Undone && o.Step.Undo != nil
		if o.Step.Field != field || !undoable {
			continue
		}

		if err := recoverPanic(func() error { return o.Step.Undo(ctx) }); err != nil {
			o.Err = join([]error{o.Err, fmt.Errorf("undo: %w", err)})
			continue
		}

		o.Undone = true
	}
}

// withoutCancel returns a context for work in progress. It keeps the deadline of ctx but ignores
// its cancellation.
func withoutCancel(ctx context.Context) (context.Context, context.CancelFunc) {
	deadline, ok := ctx.Deadline()
	if !ok {
		return context.WithoutCancel(ctx), func() {}
	}

	return context.WithDeadline(context.WithoutCancel(ctx), deadline)
}

// recoverPanic turns a panic of f into a *Panic.
func recoverPanic(f func() error) (err error) {
	defer func() {
		if v := recover(); v != nil {
			err = &Panic{Value: v, Stack: debug.Stack()}
		}
	}()

	return f()
}
