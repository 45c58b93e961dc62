package packages

import (
	"context"
	"os"
	"path"
	"slices"
	"strings"
	"testing"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/test/support/contract"
)

// pkg removes dependent and conflicting packages without an error. make test-freebsd uses the real one.
func TestPkg_removesNoUndeclaredPackage(t *testing.T) {
	const plan = "Installed packages to be REMOVED:\n\tlibrary: 1.0\n\ttool: 1.0\n\nNumber of packages to be removed: 2\n"

	root := t.TempDir()
	if err := os.MkdirAll(root+path.Dir(pkgProgram), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(root+pkgProgram, nil, 0o755); err != nil {
		t.Fatal(err)
	}

	tests := []struct {
		change  Change
		wantErr string
	}{
		{Change{Action: Remove, Items: []Item{{Name: "library"}}}, "needed by others: tool"},
		{Change{Action: Install, Items: []Item{{Name: "library", Version: "2.0"}}}, "conflicts with tool"},
		{Change{Action: Remove, Items: []Item{{Name: "library"}, {Name: "tool"}}}, ""},
	}

	for _, tt := range tests {
		acted := false

		host := command.RunnerFunc(func(_ context.Context, c command.Cmd) ([]byte, error) {
			if slices.Contains(c.Argv, "--dry-run") {
				return []byte(plan), &command.ExitError{Code: 1}
			}

			acted = true

			return nil, nil
		})

		err := pkg{}.Do(t.Context(), contract.Call(t, root, host, nil), tt.change)

		refused := err != nil && strings.Contains(err.Error(), tt.wantErr)
		if refused == acted || acted != (tt.wantErr == "") {
			t.Errorf("%+v: acted %t, error %v", tt.change, acted, err)
		}
	}
}
