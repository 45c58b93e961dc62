package cli

import (
	"context"
	"errors"
	"io"
	"os"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/tlspu/keel/cmd/cli/internal/output"
)

func TestApply_interruptFinishesTheStepAndBeginsNoOther(t *testing.T) {
	f := newFixture(t)
	ctx, interrupt := context.WithCancel(t.Context())
	f.ctx = ctx
	f.during = interrupt
	file := f.write("notes.yaml", "kind: Note\nname: a\nwant: one\n---\nkind: Note\nname: b\nwant: two\n---\nkind: Order\nname: c\n")
	code, out, errs := f.run("apply", "-f", file, "--root", f.dir)
	if code != 130 || errs != "Interrupted\n" {
		t.Errorf("exit %d, want 130; err %q", code, errs)
	}
	if want := "changed   a\nnot started b\nnot started " + file + " document 3\n"; out != want {
		t.Errorf("out %q, want %q", out, want)
	}
	if diff := cmp.Diff(map[string]string{"a": "one"}, f.have); diff != "" {
		t.Error(diff)
	}
}

func TestApply_interruptDuringObservation(t *testing.T) {
	f := newFixture(t)
	ctx, interrupt := context.WithCancel(t.Context())
	f.ctx = ctx
	f.looking = interrupt
	file := f.write("notes.yaml", "kind: Note\nname: a\nwant: one\n")
	code, out, _ := f.run("apply", "-f", file, "--root", f.dir, "-o", "json")
	if code != 130 || !strings.Contains(out, `"result": "not started"`) || !strings.Contains(out, `"not_started": 1`) || len(f.have) > 0 {
		t.Errorf("exit %d, out %s, changed %v", code, out, f.have)
	}
}

// failingWriter is a closed pipe or a full disk after n writes.
type failingWriter struct {
	n   int
	err error
}

func (f *failingWriter) Write(p []byte) (int, error) {
	if f.n--; f.n < 0 {
		return 0, f.err
	}
	return len(p), nil
}

func TestApply_lostOutputStopsNothing(t *testing.T) {
	tests := []struct {
		name    string
		err     error
		want    int
		wantErr string
	}{
		{"broken pipe", &os.PathError{Op: "write", Path: "/dev/stdout", Err: syscall.EPIPE}, 141, ""},
		{"disk full", syscall.ENOSPC, 16, "Error: write standard output: no space left on device\n"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			f := newFixture(t)
			file := f.write("notes.yaml", "kind: Note\nname: a\nwant: one\n---\nkind: Note\nname: b\nwant: two\n---\nkind: Note\nname: c\nwant: three\n")
			var errs safeBuffer
			code := f.app(&failingWriter{1, tt.err}, &errs, "apply", "-f", file, "--root", f.dir).run(t.Context())
			if code != tt.want || errs.String() != tt.wantErr {
				t.Errorf("exit %d, want %d; err %q", code, tt.want, errs.String())
			}
			if diff := cmp.Diff(map[string]string{"a": "one", "b": "two", "c": "three"}, f.have); diff != "" {
				t.Error(diff)
			}
		})
	}
}

func TestRunReadOnly_returnsWhenInterrupted(t *testing.T) {
	ctx, interrupt := context.WithCancel(t.Context())
	interrupt()
	stuck := make(chan struct{})
	defer close(stuck)
	start := time.Now()
	a := newFixture(t).app(io.Discard, io.Discard)
	err := a.runReadOnly(ctx, func(context.Context) error { <-stuck; return nil })
	if !errors.Is(err, context.Canceled) || time.Since(start) > 30*time.Second {
		t.Errorf("reading: %v after %s", err, time.Since(start))
	}
}

func TestRunReadOnly_stopsWhenOutputFails(t *testing.T) {
	a := newFixture(t).app(&failingWriter{0, syscall.EPIPE}, io.Discard)
	err := a.runReadOnly(t.Context(), func(ctx context.Context) error {
		_, _ = a.out.Write([]byte("x"))
		<-ctx.Done()
		return ctx.Err()
	})
	if !errors.Is(err, context.Canceled) {
		t.Errorf("reading: %v", err)
	}
}

func TestApply_standardInputIsInterrupted(t *testing.T) {
	f := newFixture(t)
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := errors.Join(r.Close(), w.Close()); err != nil {
			t.Error(err)
		}
	})
	f.in = r
	ctx, interrupt := context.WithCancel(t.Context())
	f.ctx = ctx
	interrupt()
	if code, _, errs := f.run("apply", "-f", "-", "--root", f.dir); code != 130 {
		t.Errorf("exit %d, want 130; err %q", code, errs)
	}
}

// A read-only command that is interrupted during validation exits immediately, without
// the grace period for subprocesses.
func TestRunReadOnly_stopsWhileValidating(t *testing.T) {
	for _, command := range []string{"validate", "diff"} {
		f := newFixture(t)
		docs := f.write("notes.yaml", "kind: Note\nname: a\nwant: one\n")
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithCancel(t.Context())
			validated := make(chan struct{})
			f.ctx, f.onValidate = ctx, func() { cancel(); <-validated }
			began := time.Now()
			if code, _, errs := f.run(command, "-f", docs); code != output.ExitInterrupted || time.Since(began) != 0 {
				t.Errorf("%s: exit %d after %s; %s", command, code, time.Since(began), errs)
			}
			close(validated)
		})
	}
}
