package kataagent

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/tlspu/keel/api/kata"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/service/systemd"
	"github.com/tlspu/keel/test/support/contract"
)

// A service that dies inside the window is a failed restart. Its log is shown unless the
// content comes from a Secret.
func TestTarget_crashInWindow(t *testing.T) {
	for kind, wantLog := range map[string]bool{kata.ConfigMap: true, kata.Secret: false} {
		w, source := newFixture(t, t.TempDir()), ref
		source.Kind = kind
		w.deliver(t, source, dropIn("A"))
		x := w.target(t, &fakeAPI{fixture: w}, command.RunnerFunc(func(ctx context.Context, c command.Cmd) ([]byte, error) {
			if c.Argv[0] == "journalctl" {
				return []byte(`{"MESSAGE":"bad value"}`), nil
			}
			return w.systemd.Run(ctx, c)
		}))
		x.verifier = systemd.Verifier{Window: time.Minute, Interrupt: func() error { w.crash(t); return nil }}
		err := ensure(t, x).Err
		if _, record := w.summary(t); !errors.As(err, new(*systemd.UnitError)) || record != "A A:pending" || strings.Contains(err.Error(), "bad value") != wantLog {
			t.Errorf("%s: error %v, record %s", kind, err, record)
		}
	}
}

// A service that exits successfully inside the window stays an error until it is corrected.
func TestTarget_exitInWindow(t *testing.T) {
	fx := newFixture(t, t.TempDir())
	fx.deliver(t, ref, dropIn("A"))
	for run := range 2 {
		x := fx.target(t, &fakeAPI{fixture: fx}, fx.systemd)
		x.verifier = systemd.Verifier{Window: time.Minute, Interrupt: func() error {
			fx.systemd.Change(t, func(s *contract.SystemdState) { s.Units[service].Active = "inactive" })
			return nil
		}}
		if err := ensure(t, x).Err; err == nil || fx.restarts(t) != 1 {
			t.Fatalf("run %d: got %v, want an error and one restart", run, err)
		}
	}
	fx.deliver(t, ref, dropIn("B"))
	if err := fx.run(t).Err; err != nil || fx.restarts(t) != 1 {
		t.Errorf("got %v, want the correction to start the service", err)
	}
}

func (fx fixture) crash(t *testing.T) {
	fx.systemd.Change(t, func(s *contract.SystemdState) { s.Units[service].Active = "failed" })
}

func TestTarget_laterCrashIsReportedWithoutRestart(t *testing.T) {
	fx := newFixture(t, t.TempDir())
	for _, content := range []string{"A", "B"} {
		fx.deliver(t, ref, dropIn(content))
		if err := fx.run(t).Err; err != nil || fx.restarts(t) != 1 {
			t.Fatalf("deliver %s: %v, want one restart", content, err)
		}
		fx.crash(t)
		if err := fx.run(t).Err; !errors.As(err, new(*systemd.UnitError)) || fx.restarts(t) != 0 {
			t.Errorf("got %v, want a unit error and no restart", err)
		}
	}
}

func TestTarget_correctionInterruptsWindow(t *testing.T) {
	fx := newFixture(t, t.TempDir())
	fx.deliver(t, ref, dropIn("A"))
	x := fx.target(t, &fakeAPI{fixture: fx}, fx.systemd)
	x.verifier = systemd.Verifier{Window: 20 * time.Second, Interrupt: func() error { fx.deliver(t, ref, dropIn("B")); return nil }}
	if err := ensure(t, x).Err; !errors.As(err, new(*drift.Wait)) {
		t.Fatalf("got %v, want a deferred run", err)
	}
	if err := fx.run(t).Err; err != nil || fx.restarts(t) != 2 {
		t.Errorf("got %v, want one restart per version", err)
	}
}
