package compose

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/compose-spec/compose-go/v2/types"
)

func TestRealSource_followsNoSymlinkThatAServiceCouldPlant(t *testing.T) {
	dir := t.TempDir()
	must(t, os.MkdirAll(dir+"/release/data", 0o755))

	for link, target := range map[string]string{"/current": "release", "/release/disk": "/usr", "/release/data/link": "/usr"} {
		must(t, os.Symlink(target, dir+link))
	}

	var web types.ServiceConfig
	web.Volumes = []types.ServiceVolumeConfig{{Type: types.VolumeTypeBind, Source: dir + "/current/data"}}

	c := converter{project: &types.Project{WorkingDir: dir + "/current", Services: types.Services{"web": web}}}

	for source, want := range map[string]string{
		"/new/data":  dir + "/release/new/data",
		"/disk/new":  "/usr/new",
		"/data/link": dir + "/release/data/link",
	} {
		if got := c.realSource(dir + "/current" + source); got != want {
			t.Errorf("%s: got %s, want %s", source, got, want)
		}
	}
}

func TestConvert_leavesItsPortsToAnIngress(t *testing.T) {
	const exposed = `ports: ["80:80"], x-keel: {ingress: {host: a.example, port: 80, tls: {email: a@a.example}}}`

	_, err := convert(t, oneService(exposed), false)
	if !strings.Contains(fmt.Sprint(err), "services.web.ports: publishes port 80") {
		t.Errorf("got %v", err)
	}
}
