package cli_test

import (
	"io"
	"net/http"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/cli"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
)

func TestRestore_suggestsFromBackup(t *testing.T) {
	commands := cli.Commands()
	restore := commands[slices.IndexFunc(commands, func(c plugin.Command) bool { return c.Name == "volume restore" })]

	contextFile := fakeControlPlane(t, map[string]any{
		jailapi.GetSnapshots:  []jailapi.Snapshot{},
		jailapi.RestoreVolume: respond(http.StatusNotFound, "no such snapshot"),
	})

	tests := []struct {
		name     string
		snapshot string
		yes      bool
		wantHint bool
	}{
		{name: "a backup", snapshot: "4bba301e", wantHint: true},
		{name: "a backup, confirmed", snapshot: "4bba301e", yes: true, wantHint: true},
		{name: "a snapshot", snapshot: "20261226-170102-manual", yes: true},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			settings := restore.Settings()

			fields := reflect.ValueOf(settings).Elem()
			fields.FieldByName("Context").SetString(contextFile)
			fields.FieldByName("Yes").SetBool(tt.yes)

			env := plugin.Env{Args: []string{"data", tt.snapshot}, Out: io.Discard, Err: io.Discard}

			err := restore.Run(t.Context(), env, settings)
			if code(err) != report.ExitNotFound {
				t.Fatalf("exit %d: %v", code(err), err)
			}

			if got := strings.Contains(err.Error(), "--from-backup"); got != tt.wantHint {
				t.Errorf("got %q, want a hint: %t", err, tt.wantHint)
			}
		})
	}
}
