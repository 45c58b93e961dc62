package volumefs

import (
	"archive/tar"
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/tlspu/keel/backends/jail/storage"
)

func TestImport_limitsWhatDirectoriesCost(t *testing.T) {
	large := map[string]string{paxXattr + "user.a": strings.Repeat("x", 1<<16)}

	for _, tt := range []struct {
		header tar.Header
		memory int
		budget int64
		want   error
	}{
		{tar.Header{Name: "a", PAXRecords: large}, 0, 1 << 30, nil},
		{tar.Header{Name: "a", PAXRecords: large}, 0, 1 << 16, storage.ErrNoSpace},
		{tar.Header{Name: "a", PAXRecords: large}, maxDirectoryMemory - 1024, 1 << 30, ErrBadArchive},
		{tar.Header{Name: "a"}, maxDirectoryMemory, 1 << 30, ErrBadArchive},
		{tar.Header{Name: "a/b/c/d"}, 0, 2 * entryCost, storage.ErrNoSpace},
		{tar.Header{Name: strings.Repeat("a/", 2100)}, 0, 1 << 30, ErrBadArchive},
	} {
		i := importer{dir: t.TempDir(), memory: tt.memory, budget: tt.budget, directories: map[string]*tar.Header{".": nil}}
		tt.header.Typeflag = tar.TypeDir

		if err := i.add(t.Context(), &tt.header, nil); !errors.Is(err, tt.want) {
			t.Errorf("%.10s, memory %d, budget %d: got %.200v, want %v", tt.header.Name, tt.memory, tt.budget, err, tt.want)
		}
	}
}

func TestTransfer_limitsTheNumberOfFiles(t *testing.T) {
	for _, r := range []*receiver{{entries: 2 * maxItems}, {memory: maxDirectoryMemory + 1}} {
		if err := r.admit(); !errors.Is(err, ErrBadArchive) {
			t.Errorf("%d entries in %d bytes: got %v", r.entries, r.memory, err)
		}
	}

	for items, wantErr := range map[int]bool{0: false, maxItems: true} {
		if err := (&sendRound{items: items}).count(t.Context()); (err != nil) != wantErr {
			t.Errorf("after %d items: got %v", items, err)
		}
	}
}

func TestExport_refusesWhatImportWould(t *testing.T) {
	for memory, want := range map[int]error{0: nil, maxDirectoryMemory: ErrOverLimit} {
		e := exporter{dir: t.TempDir(), archive: tar.NewWriter(io.Discard), memory: memory}
		if err := e.add(e.dir); !errors.Is(err, want) {
			t.Errorf("after %d bytes: got %v", memory, err)
		}
	}
}

func TestExamine_countsEachHardLink(t *testing.T) {
	const size = 8 << 20

	file := t.TempDir() + "/file"
	err := os.WriteFile(file, bytes.Repeat([]byte("x"), size), 0o600)

	for i := range 2 * freeHoles / size {
		err = errors.Join(err, os.Link(file, fmt.Sprint(file, i)))
	}

	if survey, surveyErr := Examine(t.Context(), filepath.Dir(file)); survey.ManyLinks == "" {
		t.Errorf("got %+v, %v, %v", survey, err, surveyErr)
	}
}

func TestXattrs_ofTheTopDirectory(t *testing.T) {
	const portable = "user.a%3Db=%00%2C"

	dir := t.TempDir()
	if err := SetXattrs(dir, portable+"&trusted.overlay.opaque=y"); err != nil {
		t.Fatal(err)
	}

	names, _ := listXattrs(dir)
	if got, err := Xattrs(dir); got != portable || slices.Contains(names, "trusted.overlay.opaque") {
		t.Errorf("got %q of %q, %v", got, names, err)
	}

	setErr := setXattr(dir, "user.large", make([]byte, 3000))
	if _, err := Xattrs(dir); !errors.Is(err, ErrOverLimit) {
		t.Errorf("got %v after %v", err, setErr)
	}
}

func TestCopies_refuseALongPath(t *testing.T) {
	dir := t.TempDir()
	if err := os.MkdirAll(dir+strings.Repeat("/"+strings.Repeat("x", 240), 16), 0o700); err != nil {
		t.Fatal(err)
	}

	_, surveyErr := Examine(t.Context(), dir)

	mirror, mirrorErr := NewMirror(t.Context(), []Pair{{From: dir, To: t.TempDir() + "/copy"}}, 0)
	if mirrorErr == nil {
		mirrorErr = mirror.Finish(t.Context())
	}

	for i, err := range []error{surveyErr, mirrorErr, Copy(t.Context(), dir, t.TempDir())} {
		if !strings.Contains(fmt.Sprint(err), "is longer than") {
			t.Errorf("way %d: got %.200v", i, err)
		}
	}
}

func TestExamine_limitsHoles(t *testing.T) {
	for size, want := range map[int64]error{freeHoles: nil, 2 * freeHoles: ErrOverLimit} {
		file := t.TempDir() + "/file"
		made := errors.Join(os.WriteFile(file, nil, 0o600), os.Truncate(file, size))

		if _, err := Examine(t.Context(), filepath.Dir(file)); made != nil || !errors.Is(err, want) {
			t.Errorf("%d bytes: got %v after %v", size, err, made)
		}
	}
}
