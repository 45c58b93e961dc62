package drift

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// A funcTarget is a target whose Observe is a function of the test.
type funcTarget struct {
	id      string
	observe func() error
}

func (f funcTarget) ID() string { return f.id }

func (f funcTarget) Observe(context.Context) (declared, observed State, err error) {
	if f.observe != nil {
		err = f.observe()
	}
	return nil, nil, err
}

// loop returns a Loop for targets of a test. It reports nothing.
func loop(interval time.Duration, targets ...Target) *Loop {
	l := &Loop{Now: time.Now, Done: func(Result) {}}
	for i, target := range targets {
		l.Schedule.Put(Item{ID: target.ID(), Rank: i, Interval: interval, Target: func() Target { return target }}, time.Now(), 0)
	}
	return l
}

func TestLoop_passesAndWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		var log []string
		waits := 0
		l := loop(10*time.Second,
			funcTarget{"a", func() error { panic("boom") }},
			funcTarget{"b", func() error {
				if waits++; waits > 5 {
					return nil
				}
				return &Wait{Until: time.Now().Add(4 * time.Second), Reason: "cooling", GiveUp: 8 * time.Second}
			}})
		l.Schedule.Backoff = Backoff{Min: time.Second, Max: time.Minute}
		l.Done = func(r Result) {
			if r.Target == "b" {
				log = append(log, fmt.Sprintf("%s %s %v", time.Since(start), r.Trigger, r.Err))
			} else if r.Err == nil {
				t.Error("the panic was lost")
			}
		}
		ctx, cancel := context.WithTimeout(t.Context(), 19*time.Second)
		defer cancel()
		if err := l.Run(ctx); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("exited with %v", err)
		}
		want := "0s new waits until 2000-01-01T00:00:04Z: cooling\n" +
			"4s wait over waits until 2000-01-01T00:00:08Z: cooling\n" +
			"8s wait over gave up after 8s: cooling\n" +
			"9s retry gave up after 8s: cooling\n" +
			"11s retry gave up after 8s: cooling\n" +
			"15s retry <nil>"
		if got := strings.Join(log, "\n"); got != want {
			t.Errorf("got:\n%s\nwant:\n%s", got, want)
		}
	})
}

func TestLoop_waitInThePastDoesNotSpin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		runs := 0
		l := loop(time.Minute, funcTarget{"a", func() error { runs++; return &Wait{Until: time.Now()} }})
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_ = l.Run(ctx)
		if runs < 2 || runs > 11 {
			t.Errorf("%d runs in a second", runs)
		}
	})
}

// A clock that is set back during each pass makes no target wait longer.
func TestLoop_clockThatIsSetBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var back time.Duration
		now := func() time.Time { return time.Now().Add(-back) }
		runs, waits := 0, 0
		l := loop(time.Second, funcTarget{"a", func() error {
			runs++
			back += time.Hour
			return nil
		}}, funcTarget{"b", func() error {
			waits++
			return &Wait{Until: now().Add(3 * time.Second)}
		}})
		l.Now = now
		ctx, cancel := context.WithTimeout(t.Context(), 9500*time.Millisecond)
		defer cancel()
		_ = l.Run(ctx)
		if runs != 10 || waits != 4 {
			t.Errorf("%d runs and %d waits in 9.5 seconds, want 10 and 4: one a second, and one in three", runs, waits)
		}
	})
}

func TestLoop_failedRefreshIsAResult(t *testing.T) {
	var got []string
	l := loop(time.Second, funcTarget{"a", nil})
	l.Refresh = func(context.Context) error { return errors.New("no directory") }
	l.Done = func(r Result) { got = append(got, fmt.Sprintf("%q %v", r.Target, r.Err)) }
	l.Pass(t.Context())
	if want := `"" no directory`; strings.Join(got, "|") != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestLoop_deadlineOfARun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var got error
		l := loop(time.Hour, hang{})
		l.Deadline, l.Done = time.Second, func(r Result) { got = r.Err }
		l.Pass(t.Context())
		if !errors.Is(got, context.DeadlineExceeded) {
			t.Errorf("got %v", got)
		}
	})
}

type hang struct{}

func (hang) ID() string { return "hang" }

func (hang) Observe(ctx context.Context) (declared, observed State, err error) {
	<-ctx.Done()
	return nil, nil, ctx.Err()
}

func TestLoop_wakesOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		var mu sync.Mutex
		var passes []time.Duration
		seen := func() []time.Duration {
			synctest.Wait()
			mu.Lock()
			defer mu.Unlock()
			return slices.Clone(passes)
		}
		l := loop(time.Hour)
		l.Poll = time.Hour
		l.Refresh = func(context.Context) error {
			mu.Lock()
			defer mu.Unlock()
			passes = append(passes, time.Since(start))
			return nil
		}
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		go func() { _ = l.Run(ctx) }()
		synctest.Wait()
		<-time.After(time.Second)
		for range 5 { // many wake-ups: one pass at once, and one more after the pause
			l.Wake()
			synctest.Wait()
		}
		<-time.After(10 * time.Second)
		want := []time.Duration{0, time.Second, time.Second + pause}
		if got := seen(); !slices.Equal(got, want) {
			t.Errorf("passes at %v, want %v", got, want)
		}
		<-time.After(time.Hour)
		if got := seen(); len(got) != 4 {
			t.Errorf("passes at %v: Poll counts from the last", got)
		}
	})
}

// Wake runs only the named target and ignores unknown names.
func TestLoop_wakesByName(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log []string
		l := loop(time.Hour, funcTarget{"a", nil}, funcTarget{"b", nil}, funcTarget{"c", nil})
		l.Done = func(r Result) { log = append(log, r.Target+" "+string(r.Trigger)) }
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan error)
		go func() { ended <- l.Run(ctx) }()
		<-time.After(time.Second)
		l.Wake("b", "stranger")
		<-time.After(time.Second)
		cancel()
		if err := <-ended; !errors.Is(err, context.Canceled) {
			t.Errorf("exited with %v", err)
		}
		if got, want := strings.Join(log, ", "), "a new, b new, c new, b requested"; got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	})
}

// A target that Wake named while the source cannot be read runs as soon as it can.
func TestLoop_wakesByNameAfterAFailedRefresh(t *testing.T) {
	var log []string
	l := loop(time.Hour, funcTarget{"a", nil}, funcTarget{"b", nil})
	l.Done = func(r Result) { log = append(log, fmt.Sprint(r.Target, " ", r.Trigger, " ", r.Err)) }
	l.Pass(t.Context())
	log = nil
	var failed error
	l.Refresh = func(context.Context) error { return failed }
	l.Wake("b")
	for _, failed = range []error{errors.New("no directory"), nil, nil} {
		l.Pass(t.Context())
	}
	if got, want := strings.Join(log, ", "), "  no directory, b requested <nil>"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

// The loop applies changes of the source before the next run: it skips a removed target
// and runs the new version of a changed one.
func TestLoop_refreshesBeforeEachRun(t *testing.T) {
	var log []string
	change := false
	var l *Loop
	l = loop(time.Hour, funcTarget{"a", func() error { change = true; l.Wake(); return nil }}, funcTarget{"b", nil}, funcTarget{"c", nil})
	l.Refresh = func(context.Context) error {
		if change {
			change = false
			l.Schedule.Remove("b")
			other := funcTarget{"c", func() error { return errors.New("other") }}
			l.Schedule.Put(Item{ID: "c", Interval: time.Hour, Target: func() Target { return other }}, time.Now(), 0)
		}
		return nil
	}
	l.Done = func(r Result) { log = append(log, fmt.Sprint(r.Target, " ", r.Trigger, " ", r.Err)) }
	l.Pass(t.Context())
	l.Pass(t.Context())
	if got, want := strings.Join(log, ", "), "a new <nil>, c changed other"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

// Targets that ran in one pass stay due in one pass, however long each run took.
func TestLoop_passesStayTogether(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		begins := 0
		slow := func() error { <-time.After(300 * time.Millisecond); return nil }
		l := loop(5*time.Second, funcTarget{"a", slow}, funcTarget{"b", slow}, funcTarget{"c", slow})
		l.Begin = func(context.Context, int) { begins++ }
		ctx, cancel := context.WithTimeout(t.Context(), 18*time.Second)
		defer cancel()
		_ = l.Run(ctx)
		if begins != 4 {
			t.Errorf("%d passes in 18 s, want 4", begins)
		}
	})
}

// A running Loop whose clock jumps back and ahead: no target waits longer than its
// interval, and a jump ahead makes each run at most once.
func TestLoop_clockThatJumps(t *testing.T) {
	const (
		number = 20
		slack  = 2 * time.Second // a pass, and the time until a jump back is noticed
		length = 30 * time.Minute
	)
	for seed := range uint64(10) {
		synctest.Test(t, func(t *testing.T) {
			r := rand.New(rand.NewPCG(seed, 1))
			start := time.Now()
			var offset atomic.Int64
			now := func() time.Time { return time.Now().Add(time.Duration(offset.Load())) }
			l := &Loop{Now: now, Poll: time.Second, Done: func(Result) {}}
			runs, intervals := map[string][]time.Duration{}, map[string]time.Duration{}
			for i := range number {
				id, each := fmt.Sprint(i), 10*time.Second+time.Duration(r.Int64N(int64(time.Minute)))
				intervals[id] = each
				target := funcTarget{id, func() error {
					runs[id] = append(runs[id], time.Since(start))
					<-time.After(10 * time.Millisecond)
					return nil
				}}
				l.Schedule.Put(Item{ID: id, Interval: each, Target: func() Target { return target }}, now(), 0)
			}
			ctx, cancel := context.WithTimeout(t.Context(), length)
			defer cancel()
			ended := make(chan error)
			go func() { ended <- l.Run(ctx) }()
			ahead := 0
			for ctx.Err() == nil {
				<-time.After(90 * time.Second) // longer than any interval: one jump between two runs at most
				if jump := time.Duration(r.Int64N(int64(2*time.Hour))) - time.Hour; ctx.Err() == nil {
					offset.Add(int64(jump))
					ahead += int((jump + time.Hour) / time.Hour)
				}
			}
			if err := <-ended; !errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("exited with %v", err)
			}
			for id, times := range runs {
				early := 0
				for i, at := range append(times[1:], length) {
					gap := at - times[i]
					if gap > intervals[id]+slack {
						t.Errorf("seed %d: %s waited for %s, its interval is %s", seed, id, gap, intervals[id])
					}
					if gap < intervals[id]-slack && at != length {
						early++
					}
				}
				if early > ahead {
					t.Errorf("seed %d: %s ran early %d times, with %d jumps ahead", seed, id, early, ahead)
				}
			}
			if len(runs) != number {
				t.Errorf("seed %d: %d targets ran, want %d", seed, len(runs), number)
			}
		})
	}
}
