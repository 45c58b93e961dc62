package permission

import (
	"os"
	"strings"
	"testing"

	apijail "github.com/tlspu/keel/api/jail"
)

func TestHostAccess_saysWhenAMountIncludesTheSocket(t *testing.T) {
	dir := t.TempDir()
	if err := os.Symlink("run", dir+"/link"); err != nil {
		t.Fatal(err)
	}

	for hostPath, want := range map[string]bool{
		"/":                     true,
		dir + "/run":            true,
		dir + "/link":           true,
		dir + "/run/keel":       true,
		dir + "/run/keel/agent": true,
		dir + "/run/kee":        false,
		dir + "/srv":            false,
	} {
		for _, socket := range []string{dir + "/run/keel/agent", dir + "/link/keel/agent"} {
			spec := &apijail.Spec{ProjectDir: dir, Volumes: []apijail.Volume{{HostPath: hostPath, ReadOnly: true}}}

			got := strings.Join(HostAccess(apijail.Metadata{}, spec, socket), ", ")
			if strings.Contains(got, "agent's socket") != want {
				t.Errorf("%s with the socket %s: got %q", hostPath, socket, got)
			}
		}
	}
}
