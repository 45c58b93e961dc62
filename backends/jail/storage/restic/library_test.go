package restic_test

import (
	"archive/tar"
	"bytes"
	"errors"
	"fmt"
	"io"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/tlspu/keel/backends/jail/storage/restic"
	"github.com/tlspu/keel/test/support/must"
	"github.com/tlspu/keel/test/support/parts"
	"github.com/tlspu/keel/test/support/restictest"
)

// storeLibrary backs up the files that a script creates.
func (f *fixture) storeLibrary(script string, exclude ...string) restic.Backup {
	parts.Need(f.T, "root", "mount")
	restictest.Init(f.T, f.path, password)
	f.shell(script)

	backup := restic.Backup{Volume: "data", Series: "own", Host: "node", Created: f.now, Live: true, Exclude: exclude}
	backup.Root.Mode = 0o700

	_, _, err := f.Store(f.Context(), f.volume, backup)
	must.NoError(f.T, err)

	return must.Get(f.List(f.Context(), "data"))[0]
}

func (f *fixture) prints(script, want string) {
	f.Helper()

	if diff := cmp.Diff(want, f.shell(script)); diff != "" {
		f.Errorf("%s (-want +got):\n%s", script, diff)
	}
}

const listing = `find . -mindepth 1 -printf '%p %y %m %U %l\n' | sort; find . -type f -exec cksum {} + | sort`

func TestAddMissing_restoresEveryFile(t *testing.T) {
	for name, batchSize := range map[string]int64{"at once": 1 << 30, "in batches": 1000} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t)

			backup := f.storeLibrary(`mkdir -p a/b a/empty 'x[*'; chmod 750 a; chown 70 a a/b; ln -s /etc a/link
				for name in a/1 a/b/2 'x[*/3 ?' "x[*/$(printf '\377')"; do head -c 900 /dev/urandom >"$name"; done`)
			want := f.shell(listing)

			f.shell("rm -r ./*")
			must.NoError(t, f.AddMissingInBatches(t.Context(), backup, f.volume, batchSize))
			f.prints(listing, want)
		})
	}
}

func TestAddMissing_overwritesNothing(t *testing.T) {
	f := newFixture(t)
	outside := t.TempDir()
	backup := f.storeLibrary("mkdir a b; echo old | tee a/changed a/deleted b/moved")

	f.shell("echo new | tee a/changed a/added; rm -r a/deleted b; ln -s " + outside + " b; mkdir .keel-restore; echo ol >.keel-restore/partial")
	must.NoError(t, f.AddMissing(t.Context(), backup, f.volume))

	f.prints("grep -r . . "+outside+" | sort", "./a/added:new\n./a/changed:new\n./a/deleted:old\n./file:precious\n")
}

func TestStore_leavesOutWhatIsExcluded(t *testing.T) {
	f := newFixture(t)

	// The path of the volume has a directory named tmp too.
	backup := f.storeLibrary("mkdir -p cache a/cache a/tmp; touch cache/1 a/cache/2 a/tmp/3 a/4.log", "/cache", "*.log", "tmp")

	f.shell("rm -r ./*")
	must.NoError(t, f.AddMissing(t.Context(), backup, f.volume))
	f.prints("find . -type f | sort", "./a/cache/2\n./file\n")
}

func TestExtract(t *testing.T) {
	f := newFixture(t)
	backup := f.storeLibrary("mkdir a; echo photo >a/cat; chown 70:71 a a/cat; chmod 2770 a; chmod 660 a/cat; ln -s /etc/passwd link")

	const cat = "a/cat 70:71 660 photo\n"

	for path, want := range map[string]string{"/a": "a 70:71 2770 " + cat, "/a/cat": cat} {
		var archive bytes.Buffer
		must.NoError(t, f.Extract(t.Context(), backup, path, &archive))

		var got string

		for entries := tar.NewReader(&archive); ; {
			header, err := entries.Next()
			if errors.Is(err, io.EOF) {
				break
			}

			must.NoError(t, err)

			got += fmt.Sprintf("%s %d:%d %o %s", header.Name, header.Uid, header.Gid, header.Mode, must.Get(io.ReadAll(entries)))
		}

		if got != want {
			t.Errorf("%s: got %q, want %q", path, got, want)
		}
	}

	expectError(t, f.Extract(t.Context(), backup, "/missing", io.Discard), "has no")
	expectError(t, f.Extract(t.Context(), backup, "/link", io.Discard), "is a symlink")
}
