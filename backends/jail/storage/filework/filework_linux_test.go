package filework

import (
	"archive/tar"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"testing"
	"testing/iotest"
	"time"

	"github.com/tlspu/keel/backends/jail/storage"
	"github.com/tlspu/keel/backends/jail/storage/volumefs"
)

func tree(t *testing.T, script string) string {
	t.Helper()

	dir := t.TempDir()
	if out, err := exec.Command("sh", "-ec", `cd "$0"; `+script, dir).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}

	return dir
}

func TestWalks_refuseAPathThatIsTooLong(t *testing.T) {
	ctx := t.Context()
	dir := tree(t, "mkdir -p "+strings.Repeat(strings.Repeat("x", 250)+"/", 40))

	_, findErr := FindChanged(ctx, dir, t.TempDir(), "/", nil)

	for i, err := range []error{
		findErr,
		Export(ctx, dir, io.Discard),
		Send(ctx, dir, io.Discard, nil),
		Mirror(ctx, []volumefs.Pair{{From: dir, To: t.TempDir() + "/copy"}}, func(finish func(context.Context) error) error { return finish(ctx) }),
	} {
		if !errors.Is(err, volumefs.ErrOverLimit) {
			t.Errorf("call %d: got %v", i, err)
		}
	}

	if BeginIndex(ctx, dir, nil) != nil {
		t.Error("there is an index")
	}
}

func TestChild_thatRunsOutOfMemoryFails(t *testing.T) {
	var archive bytes.Buffer

	// An import keeps the attributes of directories until its end.
	records := map[string]string{"SCHILY.xattr.user.a": strings.Repeat("x", 1<<19)}
	writer := tar.NewWriter(&archive)

	for i := range 64 {
		_ = writer.WriteHeader(&tar.Header{Typeflag: tar.TypeDir, Name: fmt.Sprint(i), PAXRecords: records})
	}

	c := child{in: &archive, memory: 1 << 20}

	if err := c.run(t.Context(), importJob{Dir: c.Write(t.TempDir()), Budget: 1 << 40}); !strings.Contains(fmt.Sprint(err), "memory") {
		t.Errorf("got %v", err)
	}
}

func TestStreams_reportTheirErrors(t *testing.T) {
	reader, writer := io.Pipe()
	_ = reader.Close()

	if err := Export(t.Context(), t.TempDir(), writer); !errors.Is(err, io.ErrClosedPipe) {
		t.Errorf("export: got %v", err)
	}

	err := Import(t.Context(), iotest.ErrReader(iotest.ErrTimeout), t.TempDir(), 1<<20)
	if !errors.Is(err, iotest.ErrTimeout) || !errors.Is(err, volumefs.ErrBadArchive) {
		t.Errorf("import: got %v", err)
	}
}

func TestMirror_hasTheStateDuringThePause(t *testing.T) {
	for script, wantErr := range map[string]bool{"echo new >file": false, "mkdir -p " + strings.Repeat(strings.Repeat("x", 250)+"/", 20): true} {
		from := tree(t, "echo old >file")
		to := t.TempDir() + "/copy"

		err := Mirror(t.Context(), []volumefs.Pair{{From: from, To: to}}, func(finish func(context.Context) error) error {
			tree(t, "cd "+from+"; "+script)

			return finish(t.Context())
		})

		if got, _ := os.ReadFile(to + "/file"); (err != nil) != wantErr || (err == nil && string(got) != "new\n") {
			t.Errorf("got %q, %v", got, err)
		}
	}
}

// The parent may have died while the jail still writes.
func TestSend_takesNoEndOfItsInputForQuiet(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()

	if err := (sendJob{Dir: t.TempDir()}).do(ctx, strings.NewReader(""), io.Discard); err == nil {
		t.Error("the transfer is complete")
	}
}

func TestIndex_comparesAcrossProcesses(t *testing.T) {
	const write = "echo $$ | md5sum >new; touch -d 2020-01-01 new; mv new file"

	ctx := t.Context()
	dir := tree(t, write)

	first := EndIndex(ctx, BeginIndex(ctx, dir, nil))
	same := EndIndex(ctx, BeginIndex(ctx, dir, first))

	tree(t, "cd "+dir+"; "+write)
	disguised := EndIndex(ctx, BeginIndex(ctx, dir, first))

	if hasIndexes := volumefs.BeginIndex(ctx, dir, nil) != nil; first.RevealsChanges(same) != hasIndexes || first.RevealsChanges(disguised) {
		t.Errorf("got %v, %v and %v", first, same, disguised)
	}
}

func TestRemovals_followNoSymlink(t *testing.T) {
	dir := tree(t, "mkdir host a b; touch host/file; ln -s ../host a/link; ln -s ../host b/link; ln -s host c")
	ctx := t.Context()

	if err := errors.Join(Clear(ctx, dir+"/a"), RemoveAll(ctx, dir+"/b"), RemoveAll(ctx, dir+"/c")); err != nil {
		t.Fatal(err)
	}

	tree(t, "cd "+dir+"; test -e host/file; rmdir a; test $(ls) = host")
}

func TestJobs_keepToTheirBudget(t *testing.T) {
	var archive, stream bytes.Buffer

	ctx := t.Context()
	dir := tree(t, "echo rows >file")
	quiet := make(chan struct{})
	close(quiet)

	if err := errors.Join(Export(ctx, dir, &archive), Send(ctx, dir, &stream, quiet)); err != nil {
		t.Fatal(err)
	}

	if err := Import(ctx, &archive, t.TempDir(), 1); !errors.Is(err, storage.ErrNoSpace) {
		t.Errorf("import: got %v", err)
	}

	// This budget grows with what others delete meanwhile.
	if err := Receive(ctx, &stream, t.TempDir(), -1<<50, func() {}); !errors.Is(err, storage.ErrNoSpace) {
		t.Errorf("receive: got %v", err)
	}
}

func TestCheckRefill_changesNothing(t *testing.T) {
	dir := tree(t, "echo rows >file")

	if err := CheckRefill(t.Context(), dir, t.TempDir()); err != nil {
		t.Fatal(err)
	}

	if got, err := FindChanged(t.Context(), dir, t.TempDir(), "/", nil); got != "/file" {
		t.Errorf("found %q, %v", got, err)
	}
}

func TestMirror_hidesItsCopy(t *testing.T) {
	parent := t.TempDir() + "/parent"

	if err := Mirror(t.Context(), []volumefs.Pair{{From: t.TempDir(), To: parent + "/copy"}}, nil); err != nil {
		t.Fatal(err)
	}

	if info, err := os.Stat(parent); err != nil || info.Mode().Perm() != 0o700 {
		t.Errorf("got %v, %v", info, err)
	}
}
