package compose

import (
	"os"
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
