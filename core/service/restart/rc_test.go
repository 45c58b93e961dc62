package restart_test

import (
	"context"
	"os"
	"slices"
	"testing"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/service/rcd"
	"github.com/tlspu/keel/core/service/restart"
)

// rcHost returns a machine that starts its services with rc.d.
func rcHost(t *testing.T) *host.View {
	t.Helper()

	root := t.TempDir()
	if err := os.MkdirAll(root+rcd.Library, 0o755); err != nil {
		t.Fatal(err)
	}

	view, err := host.OpenView(root)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = view.Close() })

	return view
}

func TestVerify_rcServiceWithoutAProcess(t *testing.T) {
	view := rcHost(t)

	for _, verb := range []string{"onereload", "onerestart"} {
		var ran []string

		machine := command.RunnerFunc(func(_ context.Context, c command.Cmd) ([]byte, error) {
			ran = append(ran, c.Argv[2])
			return []byte("Status: Enabled for 0 days 00:00:09\n"), nil
		})

		journal := &memory{open: true, rec: record(restart.Ensuring, "pf")}
		if verb == "onereload" {
			journal.rec.ReloadUnits = map[string]string{"pf": ""}
		}

		pending := restart.Pending{Name: "one", Journal: journal, Run: machine, View: view, Note: func(s string) { t.Error(s) }}

		if err := pending.Verify(t.Context()); err != nil || journal.open || !slices.Contains(ran, verb) {
			t.Errorf("%s: got %v after %q", verb, err, ran)
		}
	}
}

// daemon(8) starts its child again with the arguments that it was given, so that is no restart.
func TestVerify_restartsASupervisorWhoseChildChanges(t *testing.T) {
	const (
		first  = "8 7 1 web\n"
		second = "9 7 0 web\n"
		none   = ""
	)

	tests := map[string]struct{ before, after string }{
		"it exits":         {first, none},
		"it is replaced":   {first, second},
		"it starts again":  {none, second},
		"it stays running": {first, first},
	}

	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			child := tt.before
			restarted := false

			machine := command.RunnerFunc(func(_ context.Context, c command.Cmd) ([]byte, error) {
				switch {
				case c.Argv[0] == "ps" && restarted:
					return []byte("20 1 1 daemon\n21 20 1 web\n"), nil

				case c.Argv[0] == "ps":
					processes := "7 1 9 daemon\n" + child
					child = tt.after

					return []byte(processes), nil

				case restarted || c.Argv[2] == "onerestart":
					restarted = true

					return []byte("web is running as pid 20.\n"), nil
				}

				return []byte("web is running as pid 7.\n"), nil
			})

			journal := &memory{open: true, rec: record(restart.Ensuring, "web")}
			pending := restart.Pending{Name: "one", Journal: journal, Run: machine, View: rcHost(t)}

			if err := pending.Verify(t.Context()); err != nil || !restarted {
				t.Errorf("got %v, restarted: %t", err, restarted)
			}
		})
	}
}
