package cli

import (
	"archive/tar"
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path"
	"strings"
	"syscall"
	"testing"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/test/support/must"
	"github.com/tlspu/keel/test/support/parts"
)

// packEntries returns an archive. An entry is NAME, NAME/ for a directory, NAME>TARGET for a symlink, or NAME=TARGET
// for a hard link.
func packEntries(t *testing.T, entries string) *bytes.Buffer {
	var packed bytes.Buffer
	w := tar.NewWriter(&packed)

	for entry := range strings.FieldsSeq(entries) {
		h := tar.Header{Name: entry, Mode: 0o4755}

		for mark, kind := range map[string]byte{">": tar.TypeSymlink, "=": tar.TypeLink} {
			if name, target, isLink := strings.Cut(entry, mark); isLink {
				h = tar.Header{Typeflag: kind, Name: name, Linkname: target}
			}
		}

		if err := w.WriteHeader(&h); err != nil {
			t.Fatal(err)
		}
	}

	return &packed
}

func TestDownload(t *testing.T) {
	const (
		notAsked = "is outside the requested path"
		planted  = "may have planted"
	)

	// A jail mounts the directory data. No download may change the directory private.
	for _, tt := range []struct {
		name    string
		before  string
		entries string // the first is the source
		to      string
		want    string // a part of the error, or the files afterwards, with the number of warnings
	}{
		{"file into a directory", "", "dump", ".", "dump, 0"},
		{"file under another name", "touch old", "dump", "old", "old, 0"},
		{"directory", "", "logs/ logs/a logs/sub/ logs/sub/b=logs/a", ".", "logs/a logs/sub/b, 0"},
		{"directory under another name", "", "logs/ logs/a logs/b=logs/a", "out", "out/a out/b, 0"},
		{"content of a directory", "", "./ ./a", "data", "data/a, 0"},
		{"the user's own symlink", "mkdir real; ln -s real link", "dump", "link/", "link@ real/dump, 0"},
		{"missing directory", "", "dump", "missing/", "there is no directory"},
		{"directory to a file", "touch old", "logs/", "old", "cannot copy a directory"},
		{"device", "", "dump", "/dev/null", "neither a directory nor a regular file"},

		{"the source is a symlink", "", "dump>private/file", ".", "is a symlink or a special file"},
		{"symlinks are dropped", "", "logs/ logs/a>../private logs/b=logs/a logs/c", ".", "logs/c, 2"},
		{"through its own symlink", "", "logs/ logs/a>../private logs/a/file", ".", "no such file"},
		{"beside the source", "", "logs/ compose.yaml", ".", notAsked},
		{"with the same prefix", "", "logs/ logs2", ".", notAsked},
		{"upwards", "", "logs/ logs/a/../x", ".", notAsked},
		{"hard link to a local file", "", "logs/ logs/a=private/file", ".", notAsked},

		{"over a planted symlink", "ln -s ../private/file data/dump", "dump", "data", "data/dump, 0"},
		{"to a planted symlink", "ln -s ../private/file data/dump", "dump", "data/dump", planted},
		{"to a planted directory", "ln -s ../private data/out", "file", "data/out", planted},
		{"below a planted directory", "ln -s ../private data/out", "dump", "data/out/file", planted},
		{"into a symlink of the tree", "ln -s private logs", "logs/ logs/file", ".", "is a symlink"},
		{"without its directory entry", "ln -s private logs", "logs/file", ".", "is a symlink"},
		{"hard link to an earlier local file", "touch .env", "./ ./data/ ./data/loot=./.env", ".", ".env, 1"},
		{"hard link to a symlink", "mkdir logs; touch logs/c; ln -s c logs/a", "logs/ logs/b=logs/a", ".", "logs/a@ logs/c, 1"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			dir := t.TempDir()
			t.Chdir(dir)

			shell := func(script string) string {
				out, err := exec.Command("sh", "-ec", script).CombinedOutput()
				if err != nil {
					t.Fatalf("%s: %v: %s", script, err, out)
				}

				return strings.Join(strings.Fields(string(out)), " ")
			}

			shell("mkdir data private; echo precious >private/file; " + tt.before)

			jail := &apijail.Jail{Spec: apijail.Spec{Volumes: []apijail.Volume{{HostPath: dir + "/data"}}}}
			source := strings.FieldsFunc(tt.entries, func(r rune) bool { return strings.ContainsRune(" />", r) })[0]
			warnings := 0

			var d download

			to, err := resolveLocalPath(tt.to, []*apijail.Jail{jail})
			if err == nil {
				d, err = newDownload(path.Base(source), strings.HasPrefix(tt.entries, source+"/"), to, tt.to)
			}

			if err == nil {
				d.warn = func(string) { warnings++ }
				err = d.extract(packEntries(t, tt.entries))
			}

			const list = `find . -path ./private -prune -o -type f -print -o -type l -exec echo {}@ ';' | cut -c3- | sort`

			got := fmt.Sprintf("%s, %d", shell(list), warnings)
			if (err == nil && got != tt.want) || (err != nil && !strings.Contains(err.Error(), tt.want)) {
				t.Errorf("got %s and the error %v, want %s", got, err, tt.want)
			}

			if got := shell("ls private; cat private/file; find . -perm -4000"); got != "file precious" {
				t.Errorf("private files have changed, or a file is setuid: %s", got)
			}
		})
	}
}

func TestDownload_keepsOwnersOnlyOnRequest(t *testing.T) {
	parts.Need(t, "root")

	for keepsOwners, want := range map[bool]string{
		true:  "70:71 2570\n72:73 775\n72:73 775\n",
		false: "0:0 750\n0:0 755\n0:0 755\n",
	} {
		var packed bytes.Buffer

		w := tar.NewWriter(&packed)
		must.NoError(t, w.WriteHeader(&tar.Header{Name: "a", Typeflag: tar.TypeDir, Uid: 70, Gid: 71, Mode: 0o2570}))
		must.NoError(t, w.WriteHeader(&tar.Header{Name: "a/program", Uid: 72, Gid: 73, Mode: 0o6775}))
		must.NoError(t, w.WriteHeader(&tar.Header{Name: "a/link", Typeflag: tar.TypeLink, Linkname: "a/program", Uid: 72, Gid: 73}))

		dir := t.TempDir()
		d := must.Get(newDownload("a", true, localPath{base: dir, rest: "."}, dir))
		d.keepsOwners = keepsOwners
		must.NoError(t, d.extract(&packed))

		var got string

		for _, name := range []string{"/a", "/a/program", "/a/link"} {
			info := must.Get(os.Stat(dir + name)).Sys().(*syscall.Stat_t)
			got += fmt.Sprintf("%d:%d %o\n", info.Uid, info.Gid, info.Mode&0o7777)
		}

		if got != want {
			t.Errorf("keepsOwners is %t: got\n%swant\n%s", keepsOwners, got, want)
		}
	}
}

// The jail decides when its archive begins, so it has time to replace a directory after the check.
func TestDownload_toADirectoryThatIsReplacedLater(t *testing.T) {
	dir := t.TempDir()
	jail := &apijail.Jail{Spec: apijail.Spec{Volumes: []apijail.Volume{{HostPath: dir}}}}

	to, err := resolveLocalPath(dir+"/out/dump", []*apijail.Jail{jail})
	if err := errors.Join(err, os.Symlink(t.TempDir(), dir+"/out")); err != nil {
		t.Fatal(err)
	}

	if err := (download{source: "dump", to: to}).extract(packEntries(t, "dump")); err == nil {
		t.Error("the download has followed the symlink")
	}
}

func TestDownload_doesNotWaitForANamedPipe(t *testing.T) {
	dir := t.TempDir()
	must.NoError(t, syscall.Mkfifo(dir+"/out", 0o600))

	d := download{source: "dump", to: localPath{base: dir, rest: "out/dump"}}

	if err := d.extract(packEntries(t, "dump")); !errors.Is(err, syscall.ENOTDIR) {
		t.Errorf("the download has returned %v, want %v", err, syscall.ENOTDIR)
	}
}

// The jail can rename the entries of its directory while the archive arrives, including a private file of root.
func TestDownload_copiesNoFileThatHasTakenThePlaceOfALinkTarget(t *testing.T) {
	dir := t.TempDir()
	d := download{source: ".", to: localPath{base: dir, rest: "."}, written: map[string]fs.FileInfo{}}

	err := errors.Join(os.WriteFile(dir+"/private", nil, 0o600), d.extract(packEntries(t, "./a")), os.Rename(dir+"/private", dir+"/a"))
	if err != nil {
		t.Fatal(err)
	}

	err = d.extract(packEntries(t, "./b=./a"))
	if _, statErr := os.Stat(dir + "/b"); err == nil || statErr == nil {
		t.Errorf("the other file was copied: %v", err)
	}
}
