package host

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/tlspu/keel/test/support/must"
)

const lockRoot = "KEEL_TEST_LOCK_ROOT"

// TestLock_child is the other process of the tests below. It takes the lock, reports that, and
// holds it until its input is closed.
func TestLock_child(t *testing.T) {
	root := os.Getenv(lockRoot)
	if root == "" {
		return
	}
	unlock, err := openTree(t, root).Lock(t.Context(), "keel apply -f site")
	must.NoError(t, err)
	defer unlock()
	fmt.Println("locked")
	_, _ = bufio.NewReader(os.Stdin).ReadString('\n') // or killed
}

// holder starts another process that holds the lock of a root.
func holder(t *testing.T, root string) (cmd *exec.Cmd, release func()) {
	t.Helper()
	cmd = exec.CommandContext(t.Context(), os.Args[0], "-test.run=^TestLock_child$")
	cmd.Env = append(os.Environ(), lockRoot+"="+root)
	in, err := cmd.StdinPipe()
	must.NoError(t, err)
	out, err := cmd.StdoutPipe()
	must.NoError(t, err)
	must.NoError(t, cmd.Start())
	t.Cleanup(func() { _ = cmd.Wait() })
	line, err := bufio.NewReader(out).ReadString('\n')
	if err != nil || line != "locked\n" {
		t.Fatalf("the other process reports %q, %v", line, err)
	}
	return cmd, func() { must.NoError(t, in.Close()) }
}

func TestLock_waitsForAnotherProcess(t *testing.T) {
	root := scratch(t)
	tree := openTree(t, root)
	tree.noteAfter = 10 * time.Millisecond
	cmd, release := holder(t, root)
	who := fmt.Sprintf("process %d (keel apply -f site)", cmd.Process.Pid)

	ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	_, err := tree.Lock(ctx, "test")
	if want := "lock /run/keel/lock: held by " + who + ": context deadline exceeded"; !errors.Is(err, context.DeadlineExceeded) || err.Error() != want {
		t.Errorf("Lock = %v, want %s", err, want)
	}

	noted := make(chan string, 10)
	go func() {
		if got, want := <-noted, "waiting for the lock of this machine, held by "+who; got != want {
			t.Errorf("reported %q, want %q", got, want)
		}
		release() // only now
	}()
	unlock, err := tree.WithNotes(func(s string) { noted <- s }).Lock(t.Context(), "test")
	if err != nil {
		t.Fatal(err)
	}
	unlock()
}

func TestLock_isReleasedWhenItsHolderExits(t *testing.T) {
	root := scratch(t)
	cmd, _ := holder(t, root)
	must.NoError(t, cmd.Process.Kill())
	unlock, err := openTree(t, root).Lock(t.Context(), "test")
	must.NoError(t, err)
	defer unlock()
	content, err := os.ReadFile(filepath.Join(root, "run/keel/lock"))
	if want := fmt.Sprintf("%d test\n", os.Getpid()); err != nil || string(content) != want {
		t.Errorf("the lock file reports %q, %v, want %q", content, err, want)
	}
	info, err := os.Stat(filepath.Join(root, "run/keel"))
	if err != nil || info.Mode() != fs.ModeDir|0o700 {
		t.Errorf("its directory is %v, %v", info.Mode(), err)
	}
}

func TestLock_isNotReentrant(t *testing.T) {
	root := scratch(t)
	tree := openTree(t, root)
	unlock, err := tree.Lock(t.Context(), "one\ntwo")
	must.NoError(t, err)
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Millisecond)
	defer cancel()
	_, err = tree.Lock(ctx, "three")
	if !errors.Is(err, context.DeadlineExceeded) || !strings.Contains(err.Error(), "(one two)") {
		t.Errorf("Lock = %v", err)
	}
	unlock()
	again, err := tree.Lock(t.Context(), "four")
	must.NoError(t, err)
	unlock() // a second call does not affect the new holder
	ctx, cancel = context.WithTimeout(t.Context(), 20*time.Millisecond)
	defer cancel()
	if _, err := tree.Lock(ctx, "five"); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("Lock = %v", err)
	}
	again()
}

// If the deadline has passed, Lock still tries once.
func TestLock_deadlineHasPassed(t *testing.T) {
	tree := openTree(t, scratch(t))
	ctx, cancel := context.WithDeadline(t.Context(), time.Unix(0, 0))
	defer cancel()
	unlock, err := tree.Lock(ctx, "keel apply")
	must.NoError(t, err)
	if _, err := tree.Lock(ctx, "keel apply"); !errors.As(err, new(*LockedError)) {
		t.Errorf("error %v", err)
	}
	unlock()
}

func TestLock_cancelled(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	root := scratch(t)
	if _, err := openTree(t, root).Lock(ctx, "test"); !errors.Is(err, context.Canceled) {
		t.Errorf("Lock = %v", err)
	}
	if _, err := os.Stat(filepath.Join(root, "run")); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("a cancelled call made something: %v", err)
	}
}

func TestLock_oddFiles(t *testing.T) {
	tests := []struct {
		name  string
		build func(t *testing.T, root string)
		want  string
	}{
		{"a stale file", func(t *testing.T, root string) {
			create(t, filepath.Join(root, "run/keel/lock"), "1 gone\nmore", 0o600)
		}, ""},
		{"an open directory", func(t *testing.T, root string) { must.NoError(t, os.MkdirAll(filepath.Join(root, "run/keel"), 0o755)) }, ""},
		{"a symlink", func(t *testing.T, root string) {
			must.NoError(t, os.MkdirAll(filepath.Join(root, "run/keel"), 0o700))
			create(t, filepath.Join(root, "victim"), "victim", 0o600)
			must.NoError(t, os.Symlink("../../victim", filepath.Join(root, "run/keel/lock")))
		}, "lock /run/keel/lock: the lock file is a symlink, not a regular file: remove it, then run again"},
		{"a directory", func(t *testing.T, root string) {
			must.NoError(t, os.MkdirAll(filepath.Join(root, "run/keel/lock"), 0o700))
		}, "lock /run/keel/lock: the lock file is a directory, not a regular file: remove it, then run again"},
		{"a named pipe", func(t *testing.T, root string) {
			must.NoError(t, os.MkdirAll(filepath.Join(root, "run/keel"), 0o700))
			must.NoError(t, unix.Mkfifo(filepath.Join(root, "run/keel/lock"), 0o600))
		}, "lock /run/keel/lock: the lock file is a named pipe, not a regular file: remove it, then run again"},
		{"a file in its directory's place", func(t *testing.T, root string) { create(t, filepath.Join(root, "run/keel"), "", 0o600) }, "not a directory"},
		{"run is a symlink", func(t *testing.T, root string) {
			must.NoError(t, os.MkdirAll(filepath.Join(root, "var/run"), 0o755))
			must.NoError(t, os.Symlink("var/run", filepath.Join(root, "run")))
		}, ""},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			root := scratch(t)
			tt.build(t, root)
			unlock, err := openTree(t, root).Lock(t.Context(), "test")
			if tt.want != "" {
				if err == nil || !strings.Contains(err.Error(), tt.want) {
					t.Errorf("Lock = %v, want %q", err, tt.want)
				}
				if got, err := os.ReadFile(filepath.Join(root, "victim")); err == nil && string(got) != "victim" {
					t.Errorf("behind the link: %q", got)
				}
				return
			}
			must.NoError(t, err)
			defer unlock()
			got, err := os.ReadFile(filepath.Join(root, "run/keel/lock"))
			if want := fmt.Sprintf("%d test\n", os.Getpid()); err != nil || string(got) != want {
				t.Errorf("the lock file reports %q, %v", got, err)
			}
			info, err := os.Stat(filepath.Join(root, "run/keel"))
			if err != nil || info.Mode().Perm() != 0o700 {
				t.Errorf("its directory is %v, %v", info.Mode(), err)
			}
		})
	}
}

func TestLock_contention(t *testing.T) {
	root := scratch(t)
	counter := filepath.Join(root, "counter")
	create(t, counter, "", 0o600)
	const workers, turns = 4, 25
	done := make(chan error)
	for i := range workers {
		tree := openTree(t, root)
		go func() {
			for range turns {
				unlock, err := tree.Lock(t.Context(), fmt.Sprint("worker ", i))
				if err != nil {
					done <- err
					return
				}
				content, err := os.ReadFile(counter)
				err = errors.Join(err, os.WriteFile(counter, append(content, 'x'), 0o600))
				unlock()
				if err != nil {
					done <- err
					return
				}
			}
			done <- nil
		}()
	}
	for range workers {
		if err := <-done; err != nil {
			t.Error(err)
		}
	}
	content, err := os.ReadFile(counter)
	if err != nil || len(content) != workers*turns {
		t.Errorf("%d turns were taken, %v, want %d", len(content), err, workers*turns)
	}
}

func TestFailed_advisesOnce(t *testing.T) {
	err := pathError("lock", "/run/keel/lock", pathError("make directory", "/run/keel", unix.EROFS))
	if want := "lock /run/keel/lock: make directory /run/keel: read-only file system: remount it writable, then run again"; err.Error() != want || !IsReadOnly(err) {
		t.Errorf("got %v, want %s", err, want)
	}
}

func TestLockDirectory(t *testing.T) {
	root := scratch(t)
	create(t, filepath.Join(root, "etc/k0s/k0s.yaml"), "", 0o600)
	open := func() *Tree {
		tree, err := OpenDirectory(root, "/etc/k0s")
		must.NoError(t, err)
		t.Cleanup(func() { must.NoError(t, tree.Close()) })
		return tree
	}
	one, two := open(), open()
	two.noteAfter = 10 * time.Millisecond
	past, cancel := context.WithDeadline(t.Context(), time.Unix(0, 0))
	defer cancel()
	unlock, err := one.LockDirectory(past) // tries once
	must.NoError(t, err)
	held := new(LockedError)
	if _, err := two.LockDirectory(past); !errors.As(err, &held) || !strings.Contains(err.Error(), "lock "+root+"/etc/k0s: held by another process") {
		t.Errorf("the second: %v", err)
	}
	if names, err := one.List("/"); err != nil || fmt.Sprint(names) != "[k0s.yaml]" {
		t.Errorf("the directory has %v, %v", names, err)
	}
	waiting := two.WithNotes(func(note string) { // comes only after a failed attempt
		if want := "waiting for the lock of " + root + "/etc/k0s, held by another process"; note != want {
			t.Errorf("note %q, want %q", note, want)
		}
		unlock()
	})
	again, err := waiting.LockDirectory(t.Context())
	must.NoError(t, err)
	again()
	cancelled, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := one.LockDirectory(cancelled); !errors.Is(err, context.Canceled) {
		t.Errorf("cancelled: %v", err)
	}
}

func TestIsLocked(t *testing.T) {
	tree, _ := openEmptyTree(t)

	if _, err := tree.Mkdir("/dir", 0o700); err != nil || tree.IsLocked("/dir") {
		t.Fatalf("it is locked from the start, or: %v", err)
	}

	unlock, err := tree.LockPath(t.Context(), "/dir")
	if err != nil || !tree.IsLocked("/dir") {
		t.Fatalf("it is not locked: %v", err)
	}

	unlock()
}

func TestLockTenure_endsOnlyWithAnotherHolder(t *testing.T) {
	root := t.TempDir()
	tree := openTree(t, root)

	lock := func() time.Time {
		unlock, err := tree.Lock(t.Context(), "keel apply")
		must.NoError(t, err)
		defer unlock()

		since, err := tree.LockTenure()
		must.NoError(t, err)

		return since
	}

	lock()

	first := time.Unix(1000, 0)
	must.NoError(t, os.Chtimes(root+runtimeDir+"/lock", first, first))

	if got := lock(); !got.Equal(first) {
		t.Errorf("the same holder has begun a new tenure at %s", got)
	}

	_, release := holder(t, root)
	release()

	if lock().Equal(first) {
		t.Error("the tenure has outlasted another holder")
	}
}
