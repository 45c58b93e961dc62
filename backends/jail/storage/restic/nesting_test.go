package restic

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/test/support/must"
)

func TestCreate_refusesNestedRepositories(t *testing.T) {
	for _, tt := range []struct {
		name     string
		existing string
		created  string
		wantErr  string
	}{
		{"the same repository", "host", "host", ""},
		{"a neighbour", "host", "cluster", ""},
		{"below a repository, but beside its files", "host", "host/cluster", ""},
		{"above a repository, but beside its files", "host", ".", ""},
		{"a directory that only has a name of the layout", "host", "data/cluster", ""},
		{"a directory of the layout", "host", "host/locks", "among the files of another repository"},
		{"below a directory of the layout", "host", "host/snapshots/a/b", "among the files of another repository"},
		{"around a repository", "data", ".", "subdirectory data holds another repository"},
		{"around a deeper repository", "snapshots/web/db", ".", "subdirectory snapshots holds another repository"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			top := t.TempDir()
			must.NoError(t, os.MkdirAll(filepath.Join(top, tt.existing, "keys"), 0o700))
			must.NoError(t, os.WriteFile(filepath.Join(top, tt.existing, "config"), nil, 0o600))

			dir := filepath.Join(top, tt.created)
			repository, calls := scripted(t, "")
			repository.Config.variables[apijail.RepositoryKey] = []byte(dir)

			err := repository.Create(t.Context())
			if tt.wantErr == "" {
				must.NoError(t, err)
				return
			}

			if err == nil || !strings.Contains(err.Error(), tt.wantErr) {
				t.Errorf("got %v, want an error with %q", err, tt.wantErr)
			}

			if _, err := os.Stat(dir); calls() != "" || (dir != top && err == nil) {
				t.Errorf("the refusal came after the directory was created, or restic ran: %q", calls())
			}
		})
	}
}
