package drift

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// A deferred target has one field and requires a deferred step after each change.
type deferred struct {
	id      string
	changed bool
	pending bool
	fails   error
	log     *[]string
}

func (d *deferred) ID() string { return d.id }

func (d *deferred) Observe(context.Context) (declared, observed State, err error) {
	return State{{Path: Path{"a"}, Value: true}, {Path: Path{"late"}, Value: false}},
		State{{Path: Path{"a"}, Value: d.changed}, {Path: Path{"late"}, Value: d.pending}}, nil
}

func (d *deferred) Plan(context.Context, Report) ([]Step, error) {
	return []Step{
		{Field: "f", Text: "change", Writes: []Path{{"a"}}, Do: func(context.Context) (bool, error) {
			*d.log = append(*d.log, "change "+d.id)
			d.pending, d.changed = true, d.fails == nil
			return true, d.fails
		}},
		{Field: "f", Text: "late", Deferred: true, Writes: []Path{{"late"}}, Do: func(context.Context) (bool, error) {
			*d.log = append(*d.log, "late "+d.id)
			d.pending = false
			return true, nil
		}},
	}, nil
}

func TestLoop_deferredSteps(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log []string
		l := loop(time.Minute, &deferred{id: "a", log: &log}, &deferred{id: "b", log: &log, fails: errors.New("disk full")}, &deferred{id: "c", log: &log})
		locked := 0
		l.Options.Lock = func(context.Context) (func(), error) {
			log = append(log, "lock")
			locked++
			return func() { locked-- }, nil
		}
		l.Done = func(r Result) {
			log = append(log, "done "+r.Target)
			if (r.Err != nil) != (r.Target == "b") || !r.Changed || len(r.Steps) != 2 {
				t.Errorf("%s: %d steps, changed %t, error %v", r.Target, len(r.Steps), r.Changed, r.Err)
			}
		}
		l.Pass(t.Context())
		const want = "lock;change a;lock;change b;lock;change c;lock;late a;lock;lock;late c;done a;done b;done c"
		if got := strings.Join(log, ";"); got != want || locked != 0 {
			t.Errorf("got %s\nwant %s", got, want)
		}
	})
}

// A rehearsed target logs the dry runs of its steps, and refuses the deferred one.
type rehearsed struct{ *deferred }

func (r rehearsed) Plan(ctx context.Context, report Report) ([]Step, error) {
	steps, err := r.deferred.Plan(ctx, report)

	for i, step := range steps {
		steps[i].DryRun = func(context.Context) error {
			*r.log = append(*r.log, "try "+step.Text+" "+r.id)

			if step.Deferred {
				return errors.New("no such unit")
			}

			return nil
		}
	}

	return steps, err
}

func TestLoop_dryRunKeepsTheOrderOfDeferredSteps(t *testing.T) {
	var log []string

	l := loop(time.Minute, rehearsed{&deferred{id: "a", log: &log}}, rehearsed{&deferred{id: "b", log: &log}})
	l.Options.DryRun = true
	l.Done = func(r Result) {
		if r.Err == nil || !strings.Contains(r.Err.Error(), "no such unit") {
			t.Errorf("%s ends with %v", r.Target, r.Err)
		}
	}

	l.Pass(t.Context())

	if want := []string{"try change a", "try change b", "try late a", "try late b"}; !slices.Equal(log, want) {
		t.Errorf("got %q, want %q", log, want)
	}
}

// Once ctx is done, no deferred step begins.
func TestReconciliation_cancelledBeforeDeferredSteps(t *testing.T) {
	var log []string
	ctx, cancel := context.WithCancel(t.Context())
	v := Begin(ctx, &deferred{id: "a", log: &log}, Options{Lock: func(ctx context.Context) (func(), error) { return func() {}, ctx.Err() }})
	cancel()
	r := v.Finish(ctx)
	if !r.Changed || !errors.Is(r.Err, context.Canceled) || !strings.Contains(r.Err.Error(), "late: not started") || len(log) != 1 {
		t.Errorf("%v: changed %t, error %v", log, r.Changed, r.Err)
	}
}

func TestReconciliation_runsNoDeferredStepWithoutTheLock(t *testing.T) {
	var log []string
	var lockErr error
	lock := func(context.Context) (func(), error) { return func() {}, lockErr }

	v := Begin(t.Context(), &deferred{id: "a", log: &log}, Options{Lock: lock})
	lockErr = errors.New("busy")

	if res := v.Finish(t.Context()); !errors.Is(res.Err, lockErr) || len(log) != 1 {
		t.Errorf("ran %q, with the error %v", log, res.Err)
	}
}

// A partly target's deferred step writes only a part of the field that stays drifted until then.
type partly struct {
	*deferred

	plans int
}

func (p *partly) Plan(ctx context.Context, r Report) ([]Step, error) {
	p.plans++

	steps, err := p.deferred.Plan(ctx, r)
	steps[1].Writes = []Path{{"late", "reload"}}

	return steps, err
}

func TestEnsure_plansNoSecondRoundForWhatIsDeferred(t *testing.T) {
	target := &partly{deferred: &deferred{log: new([]string)}}

	if res := Ensure(t.Context(), target, Options{}); res.Err != nil || target.plans != 1 {
		t.Errorf("made %d plans, with the error %v", target.plans, res.Err)
	}
}

// A watching target makes only its first change, and leaves the verdict on its fields to the end of the pass.
type watching struct {
	*deferred

	excusesLate bool
}

func (watching) HasOutdatedRecords(context.Context) bool { return false }

func (w watching) Reconcile(ctx context.Context, r *Reconciliation) error {
	err := r.Change(ctx, func(found Report) error {
		steps, err := w.Plan(ctx, found)
		r.Do(ctx, steps[0])
		r.Watch(Path{"a"}, Path{"late"})

		if w.excusesLate {
			r.Excuse(Path{"late"})
		}

		return err
	})

	return errors.Join(err, r.Verify(r.AwaitPass(ctx)))
}

func TestReconciler_judgesWatchedFieldsAtTheEndOfThePass(t *testing.T) {
	for _, tt := range []struct {
		excusesLate bool
		isUndone    bool
		wantErr     string
	}{
		{excusesLate: true},
		{wantErr: "late differs"},
		{excusesLate: true, isUndone: true, wantErr: "a still differs"},
	} {
		var log []string

		target := watching{&deferred{log: &log}, tt.excusesLate}
		run := Begin(t.Context(), target, Options{})
		target.changed = !tt.isUndone

		err := run.Finish(t.Context()).Err
		if (err == nil) != (tt.wantErr == "") || !strings.Contains(fmt.Sprint(err), tt.wantErr) || len(log) != 1 {
			t.Errorf("%+v: ran %q, with the error %v", tt, log, err)
		}
	}
}
