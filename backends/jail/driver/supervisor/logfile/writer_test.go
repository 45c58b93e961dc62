package logfile

import (
	"bytes"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/tlspu/keel/test/support/must"
)

func newLog(t *testing.T, path string) *Writer {
	t.Helper()

	w := NewWriter(path, func() time.Time { return time.Unix(0, 0) })
	t.Cleanup(w.Close)

	return w
}

func write(t *testing.T, w *Writer, text string) {
	t.Helper()

	if n, err := w.Write([]byte(text)); n != len(text) || err != nil {
		t.Fatalf("Write = %d, %v, want %d", n, err, len(text))
	}
}

// outputIn returns what the command wrote, according to one file.
func outputIn(t *testing.T, path string) string {
	t.Helper()

	data, err := os.ReadFile(path)
	must.NoError(t, err)

	var output strings.Builder
	for line := range bytes.Lines(data) {
		record := Parse(bytes.TrimSuffix(line, []byte("\n")))
		if record.Kind != Rotated {
			output.Write(record.Text)
		}

		if record.Kind == Full {
			output.WriteByte('\n')
		}
	}

	return output.String()
}

func TestWriter_createsAPrivateFile(t *testing.T) {
	path := t.TempDir() + "/log"
	write(t, newLog(t, path), "password\n")

	info, err := os.Stat(path)
	must.NoError(t, err)

	if info.Mode() != 0o600 {
		t.Errorf("mode = %v, want 0600", info.Mode())
	}
}

func TestWriter_keepsALineThatWasTruncated(t *testing.T) {
	path := t.TempDir() + "/log"
	must.NoError(t, os.WriteFile(path, []byte("cut"), 0o600))

	w := newLog(t, path)
	w.endLastLine()
	write(t, w, "next\n")

	if got := outputIn(t, path); got != "cut\nnext\n" {
		t.Errorf("output = %q", got)
	}
}

func TestWriter_rotatesOnceAndBetweenLines(t *testing.T) {
	path := t.TempDir() + "/log"
	long := strings.Repeat("x", MaxSize) + "\n"

	w := newLog(t, path)
	write(t, w, long+"next\n")

	older, err := os.Stat(path + OlderSuffix)
	must.NoError(t, err)
	must.NoError(t, newLog(t, path).rotate(FileID(older))) // a second Writer that comes too late

	if got := outputIn(t, path+OlderSuffix); got != long {
		t.Errorf("the older file has %d bytes of output, want %d", len(got), len(long))
	}

	if got := outputIn(t, path); got != "next\n" {
		t.Errorf("the newer file has %.40q", got)
	}
}

func TestWriter_buffersUpToALimitAndReportsTheLoss(t *testing.T) {
	dir := t.TempDir() + "/missing"
	kept := strings.Repeat("x", maxPending)

	w := newLog(t, dir+"/log")
	write(t, w, kept)
	write(t, w, "dropped")

	must.NoError(t, os.Mkdir(dir, 0o700))
	w.Close()

	rest, found := strings.CutPrefix(outputIn(t, dir+"/log"), kept)
	if !found || !strings.HasPrefix(rest, "\nkeel: 7 bytes of output were lost") {
		t.Errorf("buffered output kept: %v, followed by %.80q", found, rest)
	}
}

// Garbage would stay in memory until there is 4 MiB of it, in one process for each jail.
func TestWriter_allocatesNothing(t *testing.T) {
	w := newLog(t, t.TempDir()+"/log")
	output := []byte("one line\nand a part of another")

	if got := testing.AllocsPerRun(100, func() { _, _ = w.Write(output) }); got != 0 {
		t.Errorf("a write allocates %v times, want 0", got)
	}
}

func TestWriter_beginsANewFileIfTheLogIsGone(t *testing.T) {
	for name, remove := range map[string]func(path string) error{
		"renamed": func(path string) error { return os.Rename(path, path+".saved") },
		"deleted": os.Remove,
	} {
		t.Run(name, func(t *testing.T) {
			path := t.TempDir() + "/log"

			w := newLog(t, path)
			write(t, w, "before\n")
			must.NoError(t, remove(path))
			write(t, w, "after\n")

			if got := outputIn(t, path); got != "after\n" {
				t.Errorf("output = %q", got)
			}
		})
	}
}
