package nodeconfig

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"

	"github.com/tlspu/keel/core/change/forecast"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
)

// A ResourceError attributes an error to an entry of spec.resources. It does not change the
// error's text.
type ResourceError struct {
	Name string
	Err  error
}

func (e *ResourceError) Error() string { return e.Err.Error() }

func (e *ResourceError) Unwrap() error { return e.Err }

// A sequence is the target for spec.resources. Its fields are those of its resources, each
// below the resource's name.
//
// A resource can change what later ones observe: a package creates a user, a directory or a
// unit. So each step observes its resource again before it acts, and a last step checks that
// no resource has undone an earlier one.
type sequence struct {
	id        string
	resources []*resource
	triggers  triggers
	note      func(string)
	forecast  *forecast.Forecast // of the earlier documents of a dry run
	// prunesFirst is set if steps of pruning may come before those of the resources.
	prunesFirst bool

	// Plan covers resources[first:end]. A restart in the list divides it into two sequences.
	first int
	end   int
}

type resource struct {
	name    string
	target  func(triggered bool) drift.Planner
	watches []string
	isNamed bool
	// step is nil unless the command is read-only, and the resource can do something. redact is for its errors.
	step   func(context.Context) forecast.Step
	redact func(error) error
	// A barrier is where the services restart.
	barrier bool
	// A plain handler cannot observe, so its success stands in for the next observation.
	plain     bool
	succeeded atomic.Bool
}

func (s *sequence) ID() string { return s.id }

// followsSteps reports whether the host may change between the observation and the first resource.
func (s *sequence) followsSteps() bool { return s.prunesFirst || !s.forecast.IsEmpty() }

// rest returns the sequence that plans the resources after those of s.
func (s *sequence) rest() *sequence {
	rest := *s
	rest.first = s.end
	rest.end = len(s.resources)

	return &rest
}

// names returns the names of the resources that s plans.
func (s *sequence) names() (names []string) {
	for _, r := range s.resources[s.first:s.end] {
		names = append(names, r.name)
	}

	return names
}

func (s *sequence) Observe(ctx context.Context) (declared, observed drift.State, err error) {
	pending, err := s.pending()
	if err != nil {
		return nil, nil, err
	}

	earlier := s.forecast.Clone()
	drifted := s.followsSteps()

	for _, r := range s.resources {
		drifted = drifted || r.barrier // a restart may be pending

		triggered := slices.Contains(pending, r.name)

		want, got, err := r.observeAfter(ctx, earlier, triggered)
		switch {
		case err != nil && !drifted:
			return nil, nil, fmt.Errorf("%s: %w", r.name, &ResourceError{r.name, err})
		case err != nil:
			want = drift.State{{Value: "applied"}}
			got = drift.State{{Value: drift.UnknownFrom(err)}}
		case r.succeeded.Swap(false):
			got = want
		}

		declared = append(declared, handler.Below(r.name, want)...)

		for _, f := range handler.Below(r.name, got) {
			if drifted {
				f = provisional(f)
			}

			observed = append(observed, f)
		}

		if !drift.Compare(want, got).InSync() {
			drifted = true
			pending = append(pending, s.followers(r)...)

			if r.step != nil {
				earlier.Add(ctx, r.step(ctx))
			}
		}
	}

	return declared, observed, nil
}

// pending returns the resources that must run because of a change. A name that no longer watches anything
// may have been renamed since it failed, so it stands for all that do.
func (s *sequence) pending() ([]string, error) {
	names, err := s.triggers.load()

	var followers []string

	for _, r := range s.resources {
		if len(r.watches) > 0 {
			followers = append(followers, r.name)
		}
	}

	isGone := func(name string) bool { return !slices.Contains(followers, name) }
	if slices.ContainsFunc(names, isGone) {
		return followers, err
	}

	return names, err
}

// provisional keeps an obstacle from blocking the plan, because an earlier resource may
// remove it. If it does not, the resource's own step fails.
func provisional(f drift.Field) drift.Field {
	f.Hint = cmp.Or(f.Note, f.Hint)
	f.Note = ""

	if u, ok := f.Value.(drift.Unknown); ok && u.Kind != drift.Bug {
		f.Value = drift.Unknown{Kind: drift.Unset, Reason: u.Reason}
	}

	return f
}

// followers returns the names of the resources that watch r.
func (s *sequence) followers(r *resource) (names []string) {
	for _, other := range s.resources {
		if slices.Contains(other.watches, baseName(r.name)) {
			names = append(names, other.name)
		}
	}

	return names
}

// trigger makes the resources run that watch a pruned one, such as one of several items.
func (s *sequence) trigger(ctx context.Context, pruned string) error {
	followers := s.followers(&resource{name: pruned})
	if len(followers) == 0 {
		return nil
	}

	pending, err := s.pending()
	if err != nil {
		return err
	}

	return s.triggers.save(ctx, slices.Compact(slices.Sorted(slices.Values(slices.Concat(pending, followers)))))
}

func (s *sequence) Texts(ctx context.Context) drift.Texts {
	parts := map[string]drift.Texts{}
	for _, r := range s.resources {
		parts[r.name] = drift.TextsOf(ctx, r.target(false))
	}

	return drift.Texts{Parts: parts}
}

// findings returns the resource's part of a report, with its own paths.
func (r *resource) findings(report drift.Report) (own drift.Report) {
	for _, f := range report {
		if f.Path[0] == r.name {
			f.Path = f.Path[1:]
			own = append(own, f)
		}
	}

	return own
}

func (s *sequence) Plan(ctx context.Context, report drift.Report) ([]drift.Step, error) {
	run := &sequenceRun{sequence: s, awaitingReboot: map[string]bool{}}
	var steps []drift.Step
	var all []drift.Path
	plain := false

	for _, r := range s.resources[s.first:s.end] {
		all = append(all, drift.Path{r.name})
		plain = plain || r.plain

		own := r.findings(report)
		followsChange := len(steps) > 0 || s.first > 0
		if own.InSync() && !followsChange {
			continue
		}

		planned, err := r.target(false).Plan(ctx, own)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", r.name, err)
		}
		if len(planned) == 0 {
			continue // when is false
		}

		effects := planned[0].Effects
		if own.InSync() {
			effects = nil
		}

		steps = append(steps, drift.Step{
			Text:         "apply " + r.name,
			Detail:       planned[0].Text,
			Title:        r.title(planned[0]),
			Irreversible: planned[0].Irreversible,
			Effects:      effects,
			Writes:       []drift.Path{{r.name}},
			Recheck:      own.InSync(),
			Do:           func(ctx context.Context) (bool, error) { return run.apply(ctx, r) },
			DryRun:       planned[0].DryRun,
		})
	}

	steps = append(steps, drift.Step{Text: "verify resources", Writes: all, Recheck: true, Do: run.verify})

	// A required reboot is reported last, so that it blocks neither resources nor restarts.
	steps = append(steps, drift.Step{
		Text:     "apply resources",
		Writes:   all,
		Recheck:  true,
		Deferred: true,
		Do:       run.restate,
		Verify:   func(context.Context) error { return run.reboot },
	})

	for i := range steps {
		steps[i].Field = "resources"
		steps[i].AllowUnknown = plain
	}

	return steps, nil
}

func (r *resource) title(planned drift.Step) string {
	if r.isNamed {
		return r.name + ": " + planned.Text
	}

	return planned.Text
}

// sequenceRun is the state that the steps of one plan share.
type sequenceRun struct {
	*sequence
	awaitingReboot map[string]bool
	reboot         error // of the first such resource
}

func (s *sequenceRun) apply(ctx context.Context, r *resource) (bool, error) {
	changed, err := s.ensure(ctx, r)
	reboot, ok := errors.AsType[*handler.RebootRequiredError](err)
	if ok {
		s.awaitingReboot[r.name] = true
		s.reboot = cmp.Or(s.reboot, fmt.Errorf("%s: %w", r.name, reboot))
	} else if err != nil {
		return changed, &ResourceError{r.name, err}
	}

	r.succeeded.Store(r.plain)
	return changed, nil
}

// ensure reconciles one resource, and updates the triggers before and after it.
func (s *sequence) ensure(ctx context.Context, r *resource) (changed bool, err error) {
	pending, err := s.pending()
	if err != nil {
		return false, err
	}

	triggered := slices.Contains(pending, r.name)
	followers := s.followers(r)
	dirty := triggered

	extended := slices.Concat(pending, followers)
	slices.Sort(extended)
	extended = slices.Compact(extended)

	res := drift.Ensure(ctx, r.target(triggered), drift.Options{
		Hook: func(ctx context.Context, _ int, _ drift.Step, done *drift.Outcome) error {
			if done != nil || len(followers) == 0 {
				return nil
			}

			dirty = true
			return s.triggers.save(ctx, extended)
		},
	})

	if !dirty {
		return res.Changed, res.Err
	}
	if res.Changed {
		pending = extended
	}
	if res.Err == nil {
		pending = slices.DeleteFunc(pending, func(name string) bool { return name == r.name })
	}

	return res.Changed, errors.Join(res.Err, s.triggers.save(ctx, pending))
}

// restate repeats the success of plain handlers for the observation after the deferred steps.
func (s *sequenceRun) restate(context.Context) (changed bool, err error) {
	for _, r := range s.resources {
		r.succeeded.Store(r.plain)
	}
	return false, nil
}

// verify fails if a resource that has succeeded no longer holds.
func (s *sequenceRun) verify(ctx context.Context) (changed bool, err error) {
	for _, r := range s.resources[:s.end] {
		if r.plain || s.awaitingReboot[r.name] {
			continue
		}

		res := drift.Check(ctx, r.target(false))
		if res.Err != nil {
			return false, fmt.Errorf("%s: %w", r.name, &ResourceError{r.name, res.Err})
		}

		for _, f := range res.Before {
			if f.Verdict == drift.Drift {
				return false, fmt.Errorf("%s was undone by a later resource or another program: %s: declared %s, observed %s",
					r.name, f.Path, drift.Text(f.Declared), drift.Text(f.Observed))
			}
		}
	}

	return false, nil
}
