package permission

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/tlspu/keel/api/clusterapi"
	apijail "github.com/tlspu/keel/api/jail"
)

func TestCheckHostPath_inAProject(t *testing.T) {
	dir := t.TempDir()

	err := errors.Join(os.Symlink("/usr", dir+"/out"), os.Symlink("/none", dir+"/dangling"), os.WriteFile(dir+"/file", nil, 0o600))
	if err != nil {
		t.Fatal(err)
	}

	policy := Policy{
		Private:     []string{dir + "/db/keel"},
		BackupPaths: []string{dir + "/backups"},
		HostPaths:   []string{dir + "/etc/localtime"},
		system:      dir,
	}

	deployed := &apijail.Jail{Spec: apijail.Spec{ProjectDir: dir}}
	assigned := new(*deployed)
	assigned.Metadata.Labels = map[string]string{clusterapi.ClusterLabel: "any"}

	tests := []struct {
		jail *apijail.Jail
		path string
		want string
	}{
		{deployed, "/new/data", "<nil>"},
		{deployed, "-beside", "not allowed"},
		{deployed, "/out", "symlink"},
		{deployed, "/out/new", "symlink"},
		{deployed, "/dangling/new", "must be an existing"},
		{deployed, "/db", "not allowed"},
		{deployed, "/db/keel/data", "not allowed"},
		{deployed, "/backups", "not allowed"},
		{deployed, "/etc", "not allowed"},
		{deployed, "/file", "only a directory"},
		{assigned, "/data", "not allowed"},
		{&apijail.Jail{}, "/data", "not allowed"},
	}

	for _, tt := range tests {
		err := policy.CheckHostPath(tt.jail, apijail.Volume{HostPath: dir + tt.path, Create: true, Managed: true})
		if !strings.Contains(fmt.Sprint(err), tt.want) {
			t.Errorf("%s: got %v, want %s", tt.path, err, tt.want)
		}
	}
}
