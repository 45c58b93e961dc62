package contract

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/drift"
)

// Targets describes the targets under test, and what must not change while they
// observe.
type Targets struct {
	// New returns the targets with a Runner that refuses all commands except queries.
	// It is called several times, and its results must not share state.
	New func(t testing.TB, run command.Runner) []drift.Target
	// Run responds to the targets' queries; nil if they run no commands.
	Run command.Runner
	// Root is the directory of the observed machine; empty: none.
	Root string
	// Drifted, if set, returns a target with drift, and a function that fixes the
	// machine without the target.
	Drifted func(t testing.TB) (x drift.Planner, fix func())
	// State returns a fingerprint of a machine that is not a directory, such as a
	// driver's memory; nil: none.
	State func() string
}

// soon is the time limit for a call with a cancelled context. It allows for slow
// machines with -race; a call that hangs takes much longer.
const soon = 10 * time.Second

// Target runs the contract of targets: observing changes nothing, returns the same result
// twice and concurrently, uses only legal values, and treats an unobserved field as unknown.
func Target(t *testing.T, c Targets) {
	t.Helper()
	run := &queries{next: c.Run}
	t.Run("IDs name one target each", func(t *testing.T) { targetIDs(t, c.New(t, run)) })
	t.Run("Observe gives legal fields once each", func(t *testing.T) { targetFields(t, c.New(t, run)) })
	t.Run("Observe twice is equal", func(t *testing.T) { targetTwice(t, c.New(t, run)) })
	t.Run("Observe is safe beside others", func(t *testing.T) { targetBeside(t, c.New(t, run)) })
	t.Run("Observe changes nothing", func(t *testing.T) { targetReadOnly(t, c, run) })
	t.Run("Observe returns soon when cancelled", func(t *testing.T) { targetCancelled(t, c.New(t, run)) })

	if c.Drifted != nil {
		t.Run("Ensure acts on what it sees under the lock", func(t *testing.T) { targetFresh(t, c) })
	}
}

func targetIDs(t *testing.T, targets []drift.Target) {
	if len(targets) == 0 {
		t.Fatal("New gave no target: nothing is tested")
	}

	seen := map[string]bool{}
	for _, target := range targets {
		if target.ID() == "" {
			t.Error("a target has no ID")
		}
		if seen[target.ID()] {
			t.Errorf("two targets have the ID %q", target.ID())
		}

		seen[target.ID()] = true
	}
}

func targetFields(t *testing.T, targets []drift.Target) {
	for _, target := range targets {
		declared, observed := observe(t, target)
		if err := legal(declared); err != nil {
			t.Errorf("%s declared: %v", target.ID(), err)
		}

		if err := legal(observed); err != nil {
			t.Errorf("%s observed: %v", target.ID(), err)
		}

		for i, field := range declared {
			samePath := func(other drift.Field) bool { return slices.Equal(other.Path, field.Path) }
			if slices.ContainsFunc(declared[:i], samePath) {
				t.Errorf("%s declares %v twice", target.ID(), field.Path)
			}
		}
	}
}

// legal checks the values of one side.
func legal(s drift.State) error {
	var errs []error
	for i, field := range s {
		if len(field.Path) == 0 || slices.Contains(field.Path, "") {
			errs = append(errs, fmt.Errorf("field %d has no path, or an empty segment in it: %q", i, field.Path))
		}

		switch v := field.Value.(type) {
		case drift.Unknown:
			if !slices.Contains(kinds(), v.Kind) || v.Reason == "" {
				errs = append(errs, fmt.Errorf("%v is unknown without a kind or a reason: %+v", field.Path, v))
			}
		case drift.Skip:
			if v.Reason == "" {
				errs = append(errs, fmt.Errorf("%v is skipped without a reason", field.Path))
			}
		default:
			if !reflect.DeepEqual(drift.Canon(v), v) {
				errs = append(errs, fmt.Errorf("%v holds a %T, which is not a legal form: pass it through drift.Canon",
					field.Path, v))
			}
		}
	}

	return errors.Join(errs...)
}

func kinds() []string {
	return []string{
		drift.Permission, drift.Absent, drift.Unset, drift.Malformed, drift.Offline, drift.Timeout,
		drift.Unsupported, drift.Bug,
	}
}

func targetTwice(t *testing.T, targets []drift.Target) {
	for _, target := range targets {
		declared, observed := observe(t, target)
		again, seen := observe(t, target)
		sameState(t, target.ID()+" declared", declared, again)
		sameState(t, target.ID()+" observed", observed, seen)
	}
}

func targetBeside(t *testing.T, targets []drift.Target) {
	alone := make([]drift.State, len(targets))
	for i, target := range targets {
		_, alone[i] = observe(t, target)
	}

	var wg sync.WaitGroup
	for range 4 {
		for i, target := range targets {
			wg.Go(func() {
				_, observed, err := target.Observe(t.Context())
				if err != nil {
					t.Errorf("observe %s beside others: %v", target.ID(), err)
					return
				}

				sameState(t, target.ID()+" beside others", alone[i], observed)
			})
		}
	}

	wg.Wait()
}

func targetReadOnly(t *testing.T, c Targets, run *queries) {
	var before Tree
	if c.Root != "" {
		before = Snapshot(t, c.Root)
	}

	var state string
	if c.State != nil {
		state = c.State()
	}

	targets := c.New(t, run)
	for _, target := range targets {
		observe(t, target)

		if r := drift.Check(t.Context(), target); r.Changed || len(r.Steps) > 0 {
			t.Errorf("check of %s acted: %+v", target.ID(), r.Steps)
		}
		if p, ok := target.(drift.Planner); ok {
			drift.Ensure(t.Context(), p, drift.Options{DryRun: true})
		}
	}

	if n := run.refused.Load(); n > 0 {
		t.Errorf("%d commands that are no query were tried, the last: %v", n, run.last.Load())
	}

	if c.Root != "" {
		before.Unchanged(t, c.Root, "looking")
	}

	if c.State != nil {
		if diff := cmp.Diff(state, c.State()); diff != "" {
			t.Errorf("looking changed the machine (-before +after):\n%s", diff)
		}
	}
}

func targetCancelled(t *testing.T, targets []drift.Target) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()

	for _, target := range targets {
		within(t, "observe "+target.ID(), func() {
			// Both are correct: a known result, or the error of the context.
			if _, _, err := target.Observe(ctx); err != nil && !errors.Is(err, context.Canceled) {
				t.Errorf("observe %s when cancelled: %v, which hides that it was cancelled", target.ID(), err)
			}
		})
	}
}

// targetFresh fixes the drift in another process while Ensure waits for the lock.
func targetFresh(t *testing.T, c Targets) {
	target, fix := c.Drifted(t)
	locked := false

	lock := func(context.Context) (func(), error) {
		locked = true
		fix()
		return func() {}, nil
	}

	r := drift.Ensure(t.Context(), target, drift.Options{Lock: lock})
	switch {
	case !locked:
		t.Errorf("%s does not drift: nothing is tested: %+v", target.ID(), r)
	case r.Err != nil:
		t.Errorf("ensure %s: %v", target.ID(), r.Err)
	case len(r.Steps) > 0 || r.Changed || !r.Before.InSync():
		t.Errorf("%s acts on what it saw before the lock: %+v", target.ID(), r)
	}
}

func observe(t testing.TB, target drift.Target) (declared, observed drift.State) {
	t.Helper()

	declared, observed, err := target.Observe(t.Context())
	if err != nil {
		t.Fatalf("observe %s: %v", target.ID(), err)
	}

	return declared, observed
}

// sameState compares two states. It is safe to call from any goroutine.
func sameState(t testing.TB, what string, want, got drift.State) {
	t.Helper()
	if !reflect.DeepEqual(want, got) {
		t.Errorf("%s is not the same the second time:\nfirst  %v\nsecond %v", what, want, got)
	}
}

// within fails the test if f does not return soon.
func within(t testing.TB, what string, f func()) {
	t.Helper()
	done := make(chan struct{})

	go func() {
		defer close(done)
		f()
	}()

	select {
	case <-done:
	case <-time.After(soon):
		t.Fatalf("%s: no return within %v", what, soon)
	}
}

// queries passes queries on. It refuses and counts all other commands.
type queries struct {
	next    command.Runner
	refused atomic.Int64
	last    atomic.Value
}

func (q *queries) Run(ctx context.Context, c command.Cmd) ([]byte, error) {
	if !c.Query {
		q.refused.Add(1)
		q.last.Store(c.String())
		return nil, fmt.Errorf("run %s: refused, it is no query", c)
	}

	if q.next == nil {
		return nil, fmt.Errorf("run %s: this test has no machine to run it on", c)
	}

	return q.next.Run(ctx, c)
}
