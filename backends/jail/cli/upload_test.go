package cli

import (
	"archive/tar"
	"bytes"
	"io"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/moby/go-archive"

	apijail "github.com/tlspu/keel/api/jail"
)

// packSource packs a path in a new working directory, of which a jail mounts the subdirectory data.
func packSource(t *testing.T, script, from string, to io.Writer) error {
	dir := t.TempDir()
	t.Chdir(dir)

	script = "mkdir data private; echo precious >private/key; " + script
	if out, err := exec.Command("sh", "-ec", script).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}

	jails := []*apijail.Jail{{Spec: apijail.Spec{Volumes: []apijail.Volume{{HostPath: dir + "/data"}}}}}

	local, source, err := findSource(from, func(name string) (localPath, error) { return resolveLocalPath(name, jails) })
	if err != nil {
		return err
	}

	_, top := archive.SplitPathDirEntry(source.Path)

	return local.pack(to, top)
}

func TestUpload(t *testing.T) {
	const planted = "may have planted"

	for _, tt := range []struct {
		name   string
		before string
		from   string
		want   string // a part of the error, or the names in the archive
	}{
		{"file", "touch data/a", "data/a", "a"},
		{"directory", "mkdir data/sub; touch data/sub/a; mkfifo data/z", "data", "data/ data/sub/ data/sub/a data/z"},
		{"content of a directory", "touch data/a", "data/.", "./ ./a"},
		{"symlink itself", "ln -s ../private/key data/link", "data/link", "link"},
		{"symlink in a directory", "ln -s ../private data/link", "data/", "data/ data/link"},
		{"through the user's own symlink", "touch data/a; ln -s data link", "link/a", "a"},
		{"missing", "", "data/a", "no such file"},

		{"through a planted symlink", "ln -s ../private data/link", "data/link/key", planted},
		{"a planted symlink with a slash", "ln -s ../private data/link", "data/link/", planted},
		{"the content of a planted symlink", "ln -s ../private data/link", "data/link/.", planted},
	} {
		t.Run(tt.name, func(t *testing.T) {
			var packed bytes.Buffer
			err := packSource(t, tt.before, tt.from, &packed)

			if strings.Contains(packed.String(), "precious") {
				t.Error("the jail receives a private file")
			}

			var names []string

			for in := tar.NewReader(&packed); ; {
				h, err := in.Next()
				if err != nil {
					break
				}

				names = append(names, h.Name)
			}

			got := strings.Join(names, " ")
			if (err == nil && got != tt.want) || (err != nil && !strings.Contains(err.Error(), tt.want)) {
				t.Errorf("got %q and the error %v, want %s", got, err, tt.want)
			}
		})
	}
}

// A swapper replaces a file with a symlink as soon as the archive has the file's header.
type swapper struct {
	bytes.Buffer

	file string
}

func (s *swapper) Write(p []byte) (int, error) {
	if bytes.HasPrefix(p, []byte("./"+s.file)) {
		_ = os.Rename(s.file, "gone")
		_ = os.Symlink("secret", s.file)
	}

	return s.Buffer.Write(p)
}

func TestUpload_ofAFileThatIsReplacedMeanwhile(t *testing.T) {
	out := &swapper{file: "a"}

	err := packSource(t, "echo harmless >a; echo precious >secret", ".", out)
	if err == nil || strings.Contains(out.String(), "precious") {
		t.Errorf("the upload has followed the symlink: %v", err)
	}
}

func TestShortAnswer_isBounded(t *testing.T) {
	var answer shortAnswer

	if _, err := answer.Write(make([]byte, 1024)); err == nil || len(answer) > 0 {
		t.Errorf("it has kept %d bytes: %v", len(answer), err)
	}
}
