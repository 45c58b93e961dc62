package bundle_test

import (
	"bytes"
	"os/exec"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/internal/bundle"
	"github.com/tlspu/keel/test/support/must"
)

func newBundle(dir string, volumes ...apijail.Volume) *bundle.Bundle {
	jail := &apijail.Jail{
		APIVersion: apijail.APIVersion,
		Kind:       apijail.Kind,
		Metadata:   apijail.Metadata{Name: "shop-web", Labels: map[string]string{apijail.ApplicationLabel: "shop"}},
		Spec:       apijail.Spec{Image: "base/busybox", Command: []string{"/bin/true"}, Volumes: volumes},
	}

	return &bundle.Bundle{Application: "shop", Directory: dir, Jails: []*apijail.Jail{jail}}
}

func TestAddFiles(t *testing.T) {
	dir := t.TempDir()

	script := exec.Command("sh", "-ec", `mkdir -p conf/.git data uploads; touch compose.yaml notes conf/site conf/.git/config data/rows
		head -c 2000000 /dev/zero >uploads/video; mkfifo conf/pipe; ln -s /etc conf/link`)
	script.Dir = dir
	must.NoError(t, script.Run())

	b := newBundle(dir,
		apijail.Volume{Name: "conf", HostPath: dir + "/conf", ReadOnly: true},
		apijail.Volume{Name: "data", HostPath: dir + "/data", Backup: apijail.Backup{Secret: "backups"}},
		apijail.Volume{Name: "uploads", HostPath: dir + "/uploads"},
		apijail.Volume{Name: "host", HostPath: "/etc/passwd", ReadOnly: true},
		apijail.Volume{Name: "cache", MountPath: "/var/cache"},
	)
	b.AddFiles([]string{"compose.yaml"})

	var paths []string
	for _, file := range b.Files {
		paths = append(paths, file.Path)
	}

	want := [][]string{
		{".", "compose.yaml", "conf", "conf/link", "conf/site"},
		{dir + "/uploads (too large without a backup in x-keel.binds)", "/etc/passwd", "volume cache at /var/cache"},
	}

	if diff := cmp.Diff(want, [][]string{paths, b.LeftOut}); diff != "" {
		t.Errorf("files, and what is left out (-want +got):\n%s", diff)
	}
}

func TestDecode(t *testing.T) {
	for want, edit := range map[string]func(*bundle.Bundle){
		"":                     func(*bundle.Bundle) {},
		"outside the project":  func(b *bundle.Bundle) { b.Files[0].Path = "../other" },
		"cannot be the direct": func(b *bundle.Bundle) { b.Directory = "/" },
		"another application":  func(b *bundle.Bundle) { b.Application = "bank" },
		"may not change":       func(b *bundle.Bundle) { b.Settings = bundle.Settings{"control-plane": {"elsewhere"}} },
	} {
		b := newBundle("/srv/shop")
		b.Files = []bundle.File{{Path: ".env", Mode: 0o600, UID: 7, GID: 8, Content: []byte("A=1")}}
		edit(b)

		key, archive, err := b.Encode()
		must.NoError(t, err)

		decoded, err := bundle.Decode(key, bytes.NewReader(archive))

		switch {
		case want != "" && (err == nil || !strings.Contains(err.Error(), want)), want == "" && err != nil:
			t.Errorf("got %v, want %q", err, want)
		case want == "" && !cmp.Equal(b.Files, decoded.Files):
			t.Errorf("got the files %+v", decoded.Files)
		}

		if _, err := bundle.Decode(key, bytes.NewReader(bytes.Replace(archive, []byte("A=1"), []byte("A=2"), 1))); err == nil {
			t.Error("a changed archive is accepted")
		}
	}
}

func TestUpdateTimer(t *testing.T) {
	// The output of systemd-escape --path --template keel-update@.timer
	const want = `keel-update@srv-my\x2dshop\x20v1.2.timer`

	if got := bundle.UpdateTimer("/srv/my-shop v1.2"); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
