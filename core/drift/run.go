package drift

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"runtime/debug"
	"slices"

	"github.com/tlspu/keel/core/wait"
)

// run runs steps in order, and appends their outcomes to r.outcomes. Steps with the same Step.Field
// form a group. If one fails, the group's earlier steps in this call are undone and its later ones
// are skipped, while other groups continue.
//
// A panic becomes the error of its step. Once ctx is done, no further step starts. Neither case
// undoes anything.
func (r *Reconciliation) run(ctx context.Context, steps []Step) {
	first := len(r.outcomes)

	for _, s := range steps {
		o := Outcome{Step: s}
		switch {
		case ctx.Err() != nil:
			o.Skipped = true
			o.Err = ctx.Err()
		case slices.Contains(r.failed, s.Field):
			o.Skipped = true
		default:
			r.step(ctx, &o)
		}

		r.outcomes = append(r.outcomes, o)
		if !o.Failed() || o.Skipped {
			continue
		}

		if s.Field == "" {
			undo(ctx, r.outcomes[len(r.outcomes)-1:])
		} else {
			r.failed = append(r.failed, s.Field)
			undo(ctx, r.outcomes[first:])
		}
	}
}

// step runs one step, or refuses it.
func (r *Reconciliation) step(runCtx context.Context, o *Outcome) {
	o.check(r.res.Last())
	if o.Failed() || o.Step.Do == nil {
		return
	}

	ctx, cancel := withoutCancel(runCtx)
	defer cancel()

	hook := r.options.Hook
	o.Err = recoverPanic(func() error {
		if hook != nil {
			if err := hook(runCtx, len(r.outcomes), o.Step, nil); err != nil {
				return err
			}
		}

		defer wait.Announce(ctx, cmp.Or(o.Step.Title, o.Step.Text))()

		o.Changed, o.Err = o.Step.Do(ctx)
		if needsVerify(*o) && !o.Step.Deferred {
			o.verify(ctx)
		}

		return o.Err
	})

	if hook != nil {
		_ = hook(runCtx, len(r.outcomes), o.Step, o) // Hook documents that this error is ignored
	}
}

func needsVerify(o Outcome) bool { return o.Step.Verify != nil && !o.Skipped && !o.Failed() }

// verify calls Step.Verify and stores its error in the outcome.
func (o *Outcome) verify(ctx context.Context) {
	o.Err = recoverPanic(func() error { return o.Step.Verify(ctx) })
	o.Changed = o.Changed && o.Err == nil
}

// check stores in the outcome why its step must not run, if there is a reason.
func (o *Outcome) check(report Report) {
	o.Refused, o.Err = refusal(report, o.Step)
	o.namesField = o.Refused != "" && o.Step.Refuse == ""
}

// refusal returns why step s must not run, or "" if it may. A step is refused if s.Refuse is set,
// or if it writes a field that report shows as unreadable or unchangeable. err is set only for a
// malformed step.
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
func touches(s Step, p Path) bool { return slices.ContainsFunc(s.Writes, p.overlaps) }

// undo cleans up after a failed step, which must be the last in outcomes. It reverts the steps of
// the same group (Step.Field), newest first. After a panic it reverts nothing.
func undo(ctx context.Context, outcomes []Outcome) {
	failed := outcomes[len(outcomes)-1]
	if _, panicked := errors.AsType[*Panic](failed.Err); panicked {
		return
	}

	ctx = context.WithoutCancel(ctx)
	for i := range slices.Backward(outcomes) {
		o := &outcomes[i]
		undoable := o.Changed && !o.Undone && o.Step.Undo != nil
		if o.Step.Field != failed.Step.Field || !undoable {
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
