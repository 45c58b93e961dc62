package kataagent

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tlspu/keel/api/kata"
	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/kubernetes/nodeagent/update"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/service/systemd"
)

// withJournal returns the fixture's systemd, whose units have all logged one message.
func (fx fixture) withJournal(message string) command.Runner {
	return command.RunnerFunc(func(ctx context.Context, c command.Cmd) ([]byte, error) {
		if c.Argv[0] == "journalctl" {
			return fmt.Appendf(nil, `{"MESSAGE":%q}`, message), nil
		}

		return fx.systemd.Run(ctx, c)
	})
}

// k0s stays active without its containerd. The cause is quoted unless the content comes from a Secret.
func TestTarget_restartFailsUnlessContainerdAnswers(t *testing.T) {
	const cause = "containerd: failed to load TOML"

	for kind, wantCause := range map[string]bool{kata.ConfigMap: true, kata.Secret: false} {
		source := ref
		source.Kind = kind

		fx := newFixture(t, t.TempDir())
		fx.deliver(t, source, dropIn("A"))

		x := fx.target(t, &fakeAPI{fixture: fx}, fx.withJournal(cause))
		x.containerd = containerd{
			reported: func() string { return "containerd://Unknown" },
			serves:   func(context.Context) error { return errors.New("connection refused") },
		}

		message := fmt.Sprint(ensure(t, x).Err)
		if !strings.Contains(message, "does not answer") || strings.Contains(message, cause) != wantCause {
			t.Errorf("%s: got the error %s", kind, message)
		}

		if _, record := fx.summary(t); record != "A A:pending" {
			t.Errorf("%s: got the record %s", kind, record)
		}
	}
}

func TestTarget_refusesADropInForAnotherContainerd(t *testing.T) {
	tests := []struct {
		name      string
		reported  string
		generated string // by k0s
		wantWrite bool
	}{
		{name: "containerd 1", reported: "containerd://1.7.34", wantWrite: true},
		{name: "containerd 2", reported: "containerd://2.1.4"},
		{name: "containerd 2 is down", reported: "containerd://Unknown", generated: "# k0s_managed=true\nversion = 3\n"},
	}

	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			fx := newFixture(t, t.TempDir())
			fx.deliver(t, ref, []byte("version = 2\n"))

			generated := filepath.Join(fx.dir, "host", directory, "containerd.toml")
			if err := os.WriteFile(generated, []byte(test.generated), 0o644); err != nil {
				t.Fatal(err)
			}

			x := fx.target(t, &fakeAPI{fixture: fx}, fx.systemd)
			x.containerd = containerd{
				reported: func() string { return test.reported },
				serves:   func(context.Context) error { return nil },
			}

			err := ensure(t, x).Err
			file, _ := fx.summary(t)

			if written := file != "-"; written != test.wantWrite || (err == nil) != test.wantWrite {
				t.Errorf("got the file %q and the error %v", file, err)
			}
		})
	}
}

// The run itself succeeds, but the controller's summary is made from the Node's annotations.
func TestTarget_publishesARollback(t *testing.T) {
	for phase, wantReason := range map[v1alpha1.Phase]string{
		v1alpha1.PhaseWaiting:    "",
		v1alpha1.PhaseRolledBack: kata.RestartFailed,
	} {
		fx := newFixture(t, t.TempDir())
		fx.deliver(t, ref, dropIn("A"))

		x := fx.target(t, &fakeAPI{fixture: fx}, fx.systemd)
		x.stage = func(context.Context, node, desiredState) (*staged, error) {
			return &staged{Selection: update.Selection{Outdated: &update.OutdatedError{Phase: phase, Message: "held"}}}, nil
		}

		if err := x.publishResult(t.Context(), ensure(t, x).Err); err != nil {
			t.Fatal(err)
		}

		failure, _ := kata.ParseFailure(x.node.keys[kata.FailureAnnotation])
		file, _ := fx.summary(t)

		if failure.Reason != wantReason || file != "-" || fx.restarts(t) != 0 {
			t.Errorf("%s: got the failure %+v and the file %q", phase, failure, file)
		}
	}
}

// Once the reference is gone, it is unknown whether the content came from a Secret.
func TestTarget_withholdsTheLogOfARelease(t *testing.T) {
	for _, release := range []bool{false, true} {
		x := &target{desired: desiredState{release: release}}
		if got := x.restarter(service).Verifier.Sensitive(service); got != release {
			t.Errorf("release %t: sensitive is %t", release, got)
		}
	}
}

func TestWithContainerdError_revealsNoWithheldLog(t *testing.T) {
	const cause = "containerd: failed to load TOML"

	fx := newFixture(t, t.TempDir())
	x := &target{run: fx.withJournal(cause)}

	for _, log := range [][]string{nil, {"giving up"}} {
		err := x.withContainerdError(t.Context(), &systemd.UnitError{Unit: service, Log: log})
		if strings.Contains(err.Error(), cause) != (log != nil) {
			t.Errorf("with the log %q: got %v", log, err)
		}
	}
}
