package command_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/tlspu/keel/core/command"
)

func attach(t *testing.T, s command.Streams, script string) (status int, err error) {
	t.Helper()
	return command.Exec{}.Attach(t.Context(), command.Cmd{Argv: []string{"sh", "-c", script}, Env: []string{"TERM=dumb"}}, s)
}

func TestAttach_streams(t *testing.T) {
	var out, output bytes.Buffer
	status, err := attach(t, command.Streams{In: strings.NewReader("a b"), Out: &out, Err: &output}, "cat; echo $TERM >&2; exit 3")
	if err != nil || status != 3 || out.String() != "a b" || output.String() != "dumb\n" {
		t.Errorf("status %d, output %q, error output %q, %v", status, &out, &output, err)
	}
}

// A command that does not read its input exits at once.
func TestAttach_inputStaysOpen(t *testing.T) {
	for name, terminal := range map[string]chan command.Size{"pipes": nil, "terminal": make(chan command.Size)} {
		t.Run(name, func(t *testing.T) {
			in, user := io.Pipe()
			defer func() { _ = user.Close() }()
			if status, err := attach(t, command.Streams{In: in, Out: io.Discard, Err: io.Discard, Terminal: terminal}, "kill -9 $$"); err != nil || status != 137 {
				t.Errorf("status %d, %v", status, err)
			}
		})
	}
}

func TestAttach_terminal(t *testing.T) {
	sizes := make(chan command.Size, 1)
	sizes <- command.Size{Rows: 12, Columns: 34}
	var out bytes.Buffer
	status, err := attach(t, command.Streams{In: strings.NewReader("yes\n"), Out: &out, Err: &out, Terminal: sizes},
		"test -t 0 && test -t 1 && test -t 2 && stty size && read -r x && echo read $x")
	if err != nil || status != 0 || !strings.Contains(out.String(), "12 34\r\n") || !strings.Contains(out.String(), "read yes\r\n") {
		t.Errorf("status %d, output %q, %v", status, &out, err)
	}
}

// Output is not lost if it is read late.
func TestAttach_slowReader(t *testing.T) {
	for name, terminal := range map[string]chan command.Size{"pipes": nil, "terminal": make(chan command.Size)} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			in, user := io.Pipe()
			defer func() { _ = in.Close() }()
			var out bytes.Buffer
			late := writer(func(b []byte) {
				if out.Len() == 0 {
					_, _ = user.Write([]byte("\n"))
					<-time.After(command.OutputDelay + time.Second)
				}
				out.Write(b)
			})
			status, err := attach(t, command.Streams{In: in, Out: late, Err: io.Discard, Terminal: terminal}, "echo first; read -r x; echo last")
			if err != nil || status != 0 || !strings.Contains(out.String(), "last") {
				t.Errorf("status %d, output %q, %v", status, &out, err)
			}
		})
	}
}

// TestAttach_noReader: a command exits when nobody reads its output any more.
func TestAttach_noReader(t *testing.T) {
	gone, user := io.Pipe()
	_ = gone.Close()
	status, err := attach(t, command.Streams{Out: user, Err: io.Discard}, "exec yes")
	if err != nil || status != 128+int(syscall.SIGPIPE) {
		t.Errorf("status %d, %v", status, err)
	}
}

// TestAttach_background: a process that outlives the command holds its output only for a while.
func TestAttach_background(t *testing.T) {
	for name, terminal := range map[string]chan command.Size{"pipes": nil, "terminal": make(chan command.Size)} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var out bytes.Buffer
			status, err := attach(t, command.Streams{Out: &out, Err: io.Discard, Terminal: terminal}, "trap '' HUP; sleep 60 & echo $!")
			pid, _ := strconv.Atoi(strings.TrimSpace(out.String()))
			if err != nil || status != 0 || pid == 0 {
				t.Fatalf("status %d, output %q, %v", status, &out, err)
			}
			if err := syscall.Kill(pid, syscall.SIGKILL); err != nil {
				t.Errorf("the process in the background has exited: %v", err)
			}
		})
	}
}

func TestAttach_cancelled(t *testing.T) {
	for name, terminal := range map[string]chan command.Size{"pipes": nil, "terminal": make(chan command.Size)} {
		t.Run(name, func(t *testing.T) {
			ctx, cancel := context.WithCancel(t.Context())
			out := writer(func([]byte) { cancel() })
			_, err := command.Exec{}.Attach(ctx, command.Cmd{Argv: []string{"sh", "-c", "echo; exec sleep 1000"}}, command.Streams{Out: out, Err: out, Terminal: terminal})
			if !errors.Is(err, context.Canceled) {
				t.Errorf("got %v", err)
			}
		})
	}
}

type writer func([]byte)

func (w writer) Write(b []byte) (int, error) {
	w(b)
	return len(b), nil
}

func TestAttach_missing(t *testing.T) {
	var out bytes.Buffer
	_, err := command.Exec{}.Attach(t.Context(), command.Cmd{Argv: []string{"no-such-command"}}, command.Streams{Out: &out, Err: &out})
	if err == nil || !strings.Contains(err.Error(), "there is no command no-such-command") {
		t.Errorf("got %v", err)
	}
}
