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

func TestHostAccess_saysWhenAServiceCanChangeItsProject(t *testing.T) {
	for _, tt := range []struct {
		volume apijail.Volume
		want   bool
	}{
		{apijail.Volume{HostPath: "/srv/shop"}, true},
		{apijail.Volume{HostPath: "/srv/shop/.env"}, true},
		{apijail.Volume{HostPath: "/srv/shop/docker-compose.yml"}, true},
		{apijail.Volume{HostPath: "/srv/shop/.env", ReadOnly: true}, false},
		{apijail.Volume{HostPath: "/srv/shop/data"}, false},
		{apijail.Volume{HostPath: "/srv/shop/app/.env"}, false},
	} {
		spec := &apijail.Spec{ProjectDir: "/srv/shop", Volumes: []apijail.Volume{tt.volume}}

		if got := HostAccess(apijail.Metadata{}, spec, "/run/keel/agent"); (len(got) > 0) != tt.want {
			t.Errorf("%v: got %q", tt.volume, got)
		}
	}
}
