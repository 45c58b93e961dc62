package restart_test

import (
	"context"
	"os"
	"slices"
	"testing"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/rcd"
	"github.com/tlspu/keel/core/restart"
)

func TestVerify_rcServiceWithoutAProcess(t *testing.T) {
	root := t.TempDir()
	if err := os.MkdirAll(root+rcd.Library, 0o755); err != nil {
		t.Fatal(err)
	}

	view, err := host.OpenView(root)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = view.Close() })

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
