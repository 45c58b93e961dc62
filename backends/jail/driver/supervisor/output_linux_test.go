package supervisor_test

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/tlspu/keel/backends/jail/driver/supervisor"
	"github.com/tlspu/keel/backends/jail/driver/supervisor/logfile"
	"github.com/tlspu/keel/test/support/parts"
)

func (fx fixture) selected(name string, selection supervisor.Selection) string {
	fx.Helper()

	var out bytes.Buffer
	fx.must(fx.CopyOutput(fx.Context(), name, &out, selection))

	return out.String()
}

// follow returns the lines of a jail, from the first one. The copy waits while they are not read.
func (fx fixture) follow(name string) *bufio.Scanner {
	ctx, cancel := context.WithTimeout(fx.Context(), 2*time.Minute)
	in, out := io.Pipe()
	done := make(chan struct{})

	go func() {
		defer close(done)

		_ = out.CloseWithError(fx.CopyOutput(ctx, name, out, supervisor.Selection{Tail: -1, Follow: true}))
	}()

	fx.Cleanup(func() {
		cancel()
		_ = in.Close()
		<-done
	})

	return bufio.NewScanner(in)
}

// numbered returns a script that prints lines of 1,000 bytes, which begin with their number.
func numbered(first, last int) string {
	return fmt.Sprintf(`seq -f '%%-999.0f' %d %d`, first, last)
}

// linesPerFile is about how many lines of numbered fit in one file.
const linesPerFile = logfile.MaxSize / 1000

func numberOf(line string) int {
	number, _ := strconv.Atoi(strings.TrimSpace(line))

	return number
}

// waitFor returns a script that waits until the test calls proceed.
func (fx fixture) waitFor(event string) string {
	return fmt.Sprintf("until [ -d %s/%s ]; do sleep 0.01; done", fx.dir, event)
}

func (fx fixture) proceed(event string) { fx.must(os.Mkdir(filepath.Join(fx.dir, event), 0o700)) }

func TestOutput_isUnchanged(t *testing.T) {
	s := open(t, t.TempDir())
	s.start("a", `printf 'a\r\n\n\0\377'; head -c 100000 /dev/zero | tr '\0' x; printf '\nno newline'`)
	s.exited("a")

	want := "a\r\n\n\x00\xff" + strings.Repeat("x", 100000) + "\nno newline"
	if got := s.output("a"); got != want {
		t.Errorf("got %d bytes, want %d: %.40q", len(got), len(want), got)
	}

	if got := s.LastLines("a"); !strings.HasSuffix(got, "xx; no newline") {
		t.Errorf("the last lines are %q", got)
	}
}

func TestOutput_selection(t *testing.T) {
	s := open(t, t.TempDir())
	s.must(os.Mkdir(s.dir+"/a", 0o700))
	s.must(os.WriteFile(s.dir+"/a/output.1", []byte("a damaged record\n2026-01-01T10:00:00.000000000Z F one\n"), 0o600))
	s.must(os.WriteFile(s.dir+"/a/output", []byte(`2026-01-01T11:00:00.000000000Z P t
2026-01-01T12:00:00.000000000Z F wo
2026-01-01T13:00:00.000000000Z F three
`), 0o600))

	at := func(hour int) time.Time { return time.Date(2026, 1, 1, hour, 0, 0, 0, time.UTC) }

	tests := []struct {
		name      string
		selection supervisor.Selection
		want      string
	}{
		{"all", supervisor.Selection{Tail: -1}, "a damaged record\none\ntwo\nthree\n"},
		{"no line", supervisor.Selection{Tail: 0}, ""},
		{"lines of both files", supervisor.Selection{Tail: 3}, "one\ntwo\nthree\n"},
		{"more lines than there are", supervisor.Selection{Tail: 9}, "a damaged record\none\ntwo\nthree\n"},
		{"since", supervisor.Selection{Tail: -1, Since: at(11)}, "two\nthree\n"},
		{"since the middle of a line", supervisor.Selection{Tail: -1, Since: at(12)}, "three\n"},
		{"since, in another zone", supervisor.Selection{Tail: -1, Since: at(13).In(time.FixedZone("", 7200))}, "three\n"},
		{
			"timestamps",
			supervisor.Selection{Tail: 2, Timestamps: true},
			"2026-01-01T11:00:00.000000000Z two\n2026-01-01T13:00:00.000000000Z three\n",
		},
	}

	for _, tt := range tests {
		if got := s.selected("a", tt.selection); got != tt.want {
			t.Errorf("%s: got %q, want %q", tt.name, got, tt.want)
		}
	}
}

// No agent takes part.
func TestOutput_ofAFloodIsBoundedAndComplete(t *testing.T) {
	const last = 5 * linesPerFile

	s := open(t, t.TempDir())
	s.start("a", numbered(1, last))
	s.exited("a")

	for _, file := range []string{"output", "output.1"} {
		info, err := os.Stat(s.dir + "/a/" + file)
		s.must(err)

		if info.Size() > logfile.MaxSize+2000 {
			t.Errorf("%s has %d bytes", file, info.Size())
		}
	}

	lines := strings.Split(strings.TrimSuffix(s.output("a"), "\n"), "\n")
	if len(lines) < linesPerFile*9/10 {
		t.Errorf("only %d lines are left", len(lines))
	}

	for i, line := range lines {
		if want := last - len(lines) + i + 1; len(line) != 999 || numberOf(line) != want {
			t.Fatalf("got %.20q with %d bytes, want line %d", line, len(line), want)
		}
	}
}

func TestOutput_isFollowedThroughRotations(t *testing.T) {
	s := open(t, t.TempDir())
	lines := s.follow("a")

	for first := 1; first < 3*linesPerFile; first += linesPerFile {
		s.start("a", numbered(first, first+linesPerFile-1))

		for want := first; want < first+linesPerFile; want++ {
			if !lines.Scan() || numberOf(lines.Text()) != want {
				t.Fatalf("got %.60q, %v, want line %d", lines.Text(), lines.Err(), want)
			}
		}

		s.exited("a")
	}
}

func TestOutput_tellsASlowFollowerWhatItMissed(t *testing.T) {
	const last = 5 * linesPerFile

	s := open(t, t.TempDir())
	s.start("a", numbered(1, 1000)+"; "+s.waitFor("more")+"; "+numbered(1001, last))

	lines := s.follow("a")
	lines.Scan()
	s.proceed("more")
	s.exited("a")

	notices := 0
	for previous := 1; previous != last && lines.Scan(); previous = numberOf(lines.Text()) {
		switch number := numberOf(lines.Text()); {
		case strings.Contains(lines.Text(), "rotated away"):
			notices++
		case number != previous+1 && previous != 0:
			t.Fatalf("line %d follows %d without a notice", number, previous)
		}
	}

	if notices != 1 {
		t.Errorf("got %d notices, %v", notices, lines.Err())
	}
}

func TestOutput_survivesAFullDisk(t *testing.T) {
	parts.Need(t, "root")

	dir := t.TempDir()
	if err := syscall.Mount("keel-test", dir, "tmpfs", 0, "size=4m"); err != nil {
		parts.Missing(t, "mounts", err.Error())
	}

	t.Cleanup(func() { _ = syscall.Unmount(dir, syscall.MNT_DETACH) })

	s := open(t, dir)
	s.start("a", strings.Join([]string{
		"set -e",
		s.waitFor("full"),
		numbered(1, 3000),
		"mkdir " + dir + "/printed",
		s.waitFor("free"),
		"echo again",
	}, "; "))

	if err := os.WriteFile(dir+"/ballast", make([]byte, 5<<20), 0o600); err == nil {
		t.Fatal("the disk is not full")
	}

	s.proceed("full")
	s.must(exec.CommandContext(t.Context(), "timeout", "60", "sh", "-c", s.waitFor("printed")).Run())
	s.must(os.Remove(dir + "/ballast"))

	s.until("written without new output", func() bool { return strings.Contains(s.output("a"), "were lost") })
	s.proceed("free")

	if status := s.exited("a"); status != 0 {
		t.Errorf("the command exited with %d", status)
	}

	want := regexp.MustCompile(`(?s)^1 +\n2 .*\n900 .*\nkeel: \d+ bytes of output were lost: .*no space left.*\nagain\n$`)
	if got := s.output("a"); !want.MatchString(got) {
		t.Errorf("got %q", strings.Join(strings.Fields(got), " "))
	}
}

func TestOutput_continuesAfterItsWriterIsKilled(t *testing.T) {
	s := open(t, t.TempDir())
	s.start("a", "echo one; "+s.waitFor("killed")+"; echo two")
	s.until("written", func() bool { return s.output("a") == "one\n" })

	writers := processes(t, "\x00"+logfile.Argument+"\x00"+s.dir)
	if len(writers) != 1 {
		t.Fatalf("the writers are %v", writers)
	}

	// Until the signal has ended all its threads, the writer could still read a line and take it along.
	s.must(syscall.Kill(writers[0], syscall.SIGKILL))
	s.until("gone", func() bool { return syscall.Kill(writers[0], 0) != nil })
	s.proceed("killed")

	if status := s.exited("a"); status != 0 {
		t.Errorf("status %d", status)
	}

	s.until("written", func() bool { return s.output("a") == "one\ntwo\n" })
}

func TestOutput_ofAChildDoesNotDelayTheExitForEver(t *testing.T) {
	s := open(t, t.TempDir())
	s.start("a", "("+s.waitFor("exited")+"; echo child) & exit 3")
	s.exited("a")

	s.proceed("exited")
	s.until("written", func() bool { return s.output("a") == "child\n" })
}

func TestOutput_isPrivate(t *testing.T) {
	s := open(t, t.TempDir())
	s.must(s.Print("printed", "hunter2"))
	s.start("started", "echo hunter2")
	s.exited("started")

	for _, name := range []string{"printed", "started/last"} {
		info, err := os.Stat(s.dir + "/" + name)
		s.must(err)

		if info.Mode().Perm() != 0o700 {
			t.Errorf("%s has the mode %v", name, info.Mode())
		}
	}
}
