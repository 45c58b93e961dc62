package health

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/service/systemd"
	"github.com/tlspu/keel/core/wait"
	"github.com/tlspu/keel/test/support/contract"
)

var errSick = errors.New("sick")

// answering returns a check with these results, of which the last one repeats.
func answering(name string, results ...error) Check {
	return Check{Name: name, Run: func(context.Context, bool) error {
		next := results[0]
		results = results[min(1, len(results)-1):]

		return next
	}}
}

type healthyBeats int

func (b *healthyBeats) Heartbeat(_ context.Context, failure error) error {
	if failure == nil {
		*b++
	}

	return nil
}

func TestWatch_needsUnbrokenHealth(t *testing.T) {
	for want, results := range map[string][]error{
		"2s 3 <nil>":   {nil},
		"5s 5 <nil>":   {nil, nil, errSick, nil},
		"3s 4 <nil>":   {ErrUnconfirmed, ErrUnconfirmed, ErrUnconfirmed, nil},
		"1s 1 a: sick": {nil, &DecisiveError{Err: errSick}, nil},
	} {
		synctest.Test(t, func(t *testing.T) {
			var beats healthyBeats

			start := time.Now()
			pause := func(ctx context.Context) error { return wait.Sleep(ctx, Interval) }
			err := Watch{Watchdog: &beats, MinReady: 2 * Interval, Now: time.Now, Pause: pause}.Until(t.Context(), []Check{answering("a", results...)})

			if got := fmt.Sprint(time.Since(start), beats, err); got != want {
				t.Errorf("got %s, want %s", got, want)
			}
		})
	}
}

func TestTakeBaseline_excusesOnlyWhatWasBrokenAnyway(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		checks := []Check{answering("unlucky", errSick, nil), answering("broken", errSick), answering("typo", errCannotRun), answering("owed", errSick)}
		b := TakeBaseline(t.Context(), checks, func(name string) bool { return name == "owed" }, slog.New(slog.DiscardHandler))

		during := errors.Join(RunAll(t.Context(), b.Select(checks), false)...)
		after := RunAll(t.Context(), b.Select(checks), true)

		if fmt.Sprint(b) != "{[broken] [typo owed]}" || during != nil || after[1] == nil || after[2] == nil {
			t.Errorf("got %v, then %v and %v", b, during, after)
		}

		if AwaitRecovery(t.Context(), checks, time.Hour, time.Now, func(context.Context) {}) == nil {
			t.Error("a broken host has recovered")
		}
	})
}

func TestScripts_withholdSensitiveOutput(t *testing.T) {
	run := command.RunnerFunc(func(context.Context, command.Cmd) ([]byte, error) {
		return nil, &command.ExitError{Code: 1, Stderr: "hunter2"}
	})

	for _, sensitive := range []bool{false, true} {
		err := FirstFailure(t.Context(), Scripts(run, []string{"check"}, sensitive))
		if err == nil || strings.Contains(err.Error(), "hunter2") == sensitive {
			t.Errorf("sensitive = %t: got %v", sensitive, err)
		}
	}
}

func TestUnits_passOnlyWhileActive(t *testing.T) {
	for _, state := range []string{"active", "inactive", "failed", "deactivating"} {
		units := contract.Systemd{Dir: t.TempDir()}
		units.Add(t, "a.service", contract.SystemdUnit{Type: "simple"})
		units.Change(t, func(s *contract.SystemdState) { s.Units["a.service"].Active = state })

		verifier := systemd.Verifier{Sensitive: func(string) bool { return true }}
		if err := FirstFailure(t.Context(), Units(units, []string{"a.service"}, verifier)); (err == nil) != (state == "active") {
			t.Errorf("%s: got %v", state, err)
		}
	}
}

func TestChecks_unknownIsNotHealthy(t *testing.T) {
	ctx := t.Context()
	run := command.RunnerFunc(func(context.Context, command.Cmd) ([]byte, error) { return nil, errSick })
	units := []string{"a.service"}

	slow := answering("slow", errSick)
	slow.Slow = true

	errs := map[string]error{
		"a script":     FirstFailure(ctx, Scripts(run, []string{"true"}, false)),
		"a unit":       FirstFailure(ctx, Units(run, units, systemd.Verifier{})),
		"a slow check": FirstFailure(ctx, []Check{slow}),
	}

	_, errs["active units"] = ActiveUnits(ctx, run, units)
	_, errs["the watchdog"] = Probe(ctx, deafWatchdog{}, nil, true)

	watch := Watch{Watchdog: deafWatchdog{}, Now: time.Now, Pause: func(context.Context) error { return errSick }}
	errs["an interrupted watch"] = watch.Until(ctx, nil)

	for name, err := range errs {
		if !errors.Is(err, errSick) {
			t.Errorf("%s: got %v", name, err)
		}
	}
}

type deafWatchdog struct{}

func (deafWatchdog) Heartbeat(context.Context, error) error { return errSick }

func TestScripts_tellATypoFromAFailure(t *testing.T) {
	for _, code := range []int{1, 126, 127} {
		run := command.RunnerFunc(func(context.Context, command.Cmd) ([]byte, error) { return nil, &command.ExitError{Code: code} })

		if err := runScript(t.Context(), run, "check", false); errors.Is(err, errCannotRun) != (code > 1) {
			t.Errorf("%d: got %v", code, err)
		}
	}
}

func TestProbe_prefersADecisiveFailure(t *testing.T) {
	checks := []Check{answering("a", errSick), answering("b", &systemd.UnitError{}), answering("c", nil)}

	if _, failure := Probe(t.Context(), new(healthyBeats), checks, true); !IsDecisive(failure) {
		t.Errorf("got %v", failure)
	}
}

func TestUnits_failAfterACrashBetweenTwoLooks(t *testing.T) {
	restarts := 3
	run := command.RunnerFunc(func(context.Context, command.Cmd) ([]byte, error) {
		return fmt.Appendf(nil, "LoadState=loaded\nActiveState=active\nInvocationID=1\nNRestarts=%d\n", restarts), nil
	})

	active, err := ActiveUnits(t.Context(), run, []string{"a.service"})
	if len(active) != 1 {
		t.Fatalf("got %q, %v", active, err)
	}

	check := Units(run, active, systemd.Verifier{Sensitive: func(string) bool { return true }})[0]

	for _, healthy := range []bool{true, false} {
		if err := check.Run(t.Context(), false); (err == nil) != healthy {
			t.Errorf("after %d restarts: got %v", restarts, err)
		}

		restarts++
	}
}

func TestBaseline_PassedScripts(t *testing.T) {
	b := Baseline{Skipped: []string{scriptName(0)}, Deferred: []string{scriptName(2)}}

	if got := fmt.Sprint(b.PassedScripts([]string{"a", "b", "c"})); got != "[b]" {
		t.Errorf("got %s", got)
	}
}

// lastHeartbeat is a Watchdog.
type lastHeartbeat struct{ failure error }

func (h *lastHeartbeat) Heartbeat(_ context.Context, failure error) error {
	h.failure = failure
	return nil
}

func TestExpectedRestart_stopsTheTimersButPassesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		back := time.Now().Add(2 * recoveryTimeout)
		isDown := func() bool { return time.Now().Before(back) }

		checks := []Check{{Restarting: isDown, Run: func(context.Context, bool) error {
			if isDown() {
				return errors.New("connection refused")
			}

			return nil
		}}}

		var w lastHeartbeat
		if _, failure := Probe(t.Context(), &w, checks, true); failure == nil || w.failure != nil {
			t.Errorf("got %v, and the watchdog got %v", failure, w.failure)
		}

		if err := AwaitRecovery(t.Context(), checks, time.Hour, time.Now, func(context.Context) {}); err != nil {
			t.Error(err)
		}
	})
}
