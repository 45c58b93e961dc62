package recovery

import (
	"io"
	"net"
	"net/http"
	"os"
	"strings"
	"testing"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/backends/jail/internal/bundle"
	"github.com/tlspu/keel/backends/jail/storage/restic"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/test/support/must"
)

func expectError(t *testing.T, name string, err error, want string) {
	t.Helper()

	if (err != nil) != (want != "") || (err != nil && !strings.Contains(err.Error(), want)) {
		t.Errorf("%s: got %v, want %q", name, err, want)
	}
}

func TestCheckVolume_overwritesNothing(t *testing.T) {
	used := t.TempDir()
	must.NoError(t, os.WriteFile(used+"/rows", nil, 0o600))

	named := func(id string) map[string]jailapi.Volume {
		var existing jailapi.Volume
		existing.ID = id

		return map[string]jailapi.Volume{"data": existing}
	}

	for _, tt := range []struct {
		name    string
		volume  apijail.Volume
		present map[string]jailapi.Volume
		wantErr string
	}{
		{"a new volume", apijail.Volume{}, nil, ""},
		{"the result of an earlier run", apijail.Volume{}, named("original"), ""},
		{"another volume", apijail.Volume{}, named("other"), "is not from this recovery"},
		{"an empty directory", apijail.Volume{HostPath: t.TempDir()}, nil, ""},
		{"a directory with files", apijail.Volume{HostPath: used}, nil, "has files"},
		{"a library that has survived", apijail.Volume{HostPath: used, Library: true}, nil, ""},
	} {
		v := volume{Volume: tt.volume, backup: jailapi.Backup{Series: "original"}}
		v.Name = "data"

		r := recovery{Settings: Settings{TakeOver: true}}
		expectError(t, tt.name, r.checkVolume(&v, tt.present), tt.wantErr)
	}
}

func TestCheckUnshared(t *testing.T) {
	web := &apijail.Jail{Spec: apijail.Spec{Volumes: []apijail.Volume{{Name: "uploads"}}}}
	r := recovery{bundle: &bundle.Bundle{Jails: []*apijail.Jail{web}}}

	for existing, wantErr := range map[string]string{"other": "", "uploads": "a drill must not write to it"} {
		expectError(t, existing, r.checkUnshared(map[string]jailapi.Volume{existing: {}}), wantErr)
	}
}

// Released versions have stored no project.
func TestChooseProject_explainsABackupWithoutOne(t *testing.T) {
	_, err := chooseProject(&source{backups: []restic.Backup{{Volume: "data", Application: "shop"}}}, "shop", nil)

	expectError(t, "shop", err, "keel volume restore shop --application")
}

func TestPullImage_thatIsGoneFromItsRegistry(t *testing.T) {
	dir := must.Get(os.MkdirTemp("", "keel")) // t.TempDir may be too long for a socket
	t.Cleanup(func() { _ = os.RemoveAll(dir) })

	agent := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		answer := `{"done": true}`
		if r.URL.Query().Has("digest") {
			answer = `{"error": "MANIFEST_UNKNOWN"}`
		}

		_, _ = io.WriteString(w, answer)
	})}
	t.Cleanup(func() { _ = agent.Close() })

	listener := must.Get(net.Listen("unix", dir+"/s"))
	go func() { _ = agent.Serve(listener) }()

	var printed strings.Builder

	r := recovery{Settings: DefaultSettings(), env: plugin.Env{Out: &printed, Err: &printed}}
	r.Socket = dir + "/s"

	expectError(t, "by its digest", r.pullImage(t.Context(), "shop:1", "sha256:9f86"), "add --latest-images")

	r.LatestImages = true
	expectError(t, "by its tag", r.pullImage(t.Context(), "shop:1", "sha256:9f86"), "")

	if !strings.Contains(printed.String(), "may be another version") {
		t.Errorf("it has printed %q", &printed)
	}
}
