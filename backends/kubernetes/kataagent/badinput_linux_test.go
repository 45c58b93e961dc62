package kataagent

import (
	"bytes"
	"context"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/tlspu/keel/api/kata"
	"github.com/tlspu/keel/backends/kubernetes/internal/katasource"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/test/support/contract"
	"github.com/tlspu/keel/test/support/parts"
)

// Invalid references and contents change nothing: the last valid file stays.
func TestTarget_badInput(t *testing.T) {
	raw := func(text string) func(*testing.T, fixture) {
		return func(t *testing.T, fx fixture) {
			fx.set(t, func(o *objects) { o.Version++; o.Keys[kata.RefAnnotation] = text })
		}
	}
	with := func(old, by string) func(*testing.T, fixture) {
		return raw(strings.Replace(ref.String(), old, by, 1))
	}
	content := func(text string) func(*testing.T, fixture) {
		return func(t *testing.T, w fixture) { w.deliver(t, ref, []byte(text)) }
	}
	for _, tt := range []struct {
		name   string
		change func(*testing.T, fixture)
		want   string
	}{
		{"an empty reference", raw(""), "is not JSON"},
		{"key .", with("kata.toml", "."), "key: "},
		{"key ..", with("kata.toml", ".."), "key: "},
		{"an option as service", with(service, "--root=x.service"), "restartService: "},
		{"an annotation of 256 KiB", with("{", `{"x":"`+strings.Repeat("a", 256<<10)+`",`), "but the limit is 16384"},
		{"not TOML", content("a = 1\nsecret value"), "ConfigMap 5spot-system/kata, key kata.toml: content is not valid TOML at line 2, column 8"},
		{"a table twice", content("[a]\nb=1\n[a]\nc=1\n"), "is not valid TOML"},
		{"binary", content("\x00\x01\xff"), "is not valid TOML"},
		{"1 MiB", content("#" + strings.Repeat("a", 1<<20-1)), "has 1048576 bytes, want at most 262144"},
		{"many keys", content(strings.Repeat("a.b=1\n", 6_000)), "has more than 10000 of the characters"},
		{"lists as deep as allowed", content("a=" + strings.Repeat("[", 9_999)), "is not valid TOML"},
		{"deep lists", content("a=" + strings.Repeat("[", 200_000)), "has more than 10000 of the characters"},
		{"deep keys", content(strings.Repeat("a.", 100_000) + "a=1"), "has more than 10000 of the characters"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			w := newFixture(t, t.TempDir())
			source("A")(t, w)
			w.run(t)
			w.restarts(t)
			tt.change(t, w)
			res := w.run(t)
			if res.Err == nil || !strings.Contains(res.Err.Error(), tt.want) || len(res.Err.Error()) > 1000 {
				t.Errorf("error %.300v, want %s", res.Err, tt.want)
			}
			if res.Err != nil && strings.Contains(res.Err.Error(), "secret value") {
				t.Error("the error quotes the content")
			}
			if file, record := w.summary(t); file != "A" || record != "A A:done" || w.restarts(t) != 0 {
				t.Errorf("file %s, record %s, want them unchanged and no restart", file, record)
			}
		})
	}
}

func TestTarget_contents(t *testing.T) {
	for name, text := range map[string]string{
		"empty":   "",
		"unicode": "a = \"ä\"\r\n# ü",
		"large":   "a = \"" + strings.Repeat("x", katasource.MaxSize-7) + "\"\n",
	} {
		for _, kind := range []string{kata.ConfigMap, kata.Secret} {
			fx := newFixture(t, t.TempDir())
			from := ref
			from.Kind = kind
			fx.deliver(t, from, []byte(text))
			if res := fx.run(t); res.Err != nil || fx.restarts(t) != 1 {
				t.Fatalf("%s: %v", name, res.Err)
			}
			got, err := os.ReadFile(fx.path())
			info, _ := os.Stat(fx.path())
			if err != nil || !bytes.Equal(got, []byte(text)) || info.Mode() != map[string]fs.FileMode{kata.ConfigMap: 0o644, kata.Secret: 0o600}[kind] {
				t.Errorf("%s of a %s: %d bytes, mode %v, %v", name, kind, len(got), info.Mode(), err)
			}
		}
	}
}

// Unexpected file types at the destination are neither followed nor replaced.
func TestTarget_oddHosts(t *testing.T) {
	victim := func(fx fixture) string { return filepath.Join(fx.dir, "victim") }
	link := func(t *testing.T, w fixture, path string) {
		t.Helper()
		if err := os.RemoveAll(path); err != nil {
			t.Fatal(err)
		}
		if err := os.Symlink(victim(w), path); err != nil {
			t.Fatal(err)
		}
	}
	must := func(t *testing.T, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	for _, tt := range []struct {
		name  string
		parts string
		make  func(t *testing.T, w fixture)
		want  string
	}{
		{"the file is a directory", "", func(t *testing.T, w fixture) { must(t, os.Mkdir(w.path(), 0o755)) },
			"/etc/k0s/containerd.d/kata.toml is a directory, not a regular file: remove it"},
		{"the file is a pipe", "", func(t *testing.T, w fixture) { must(t, syscall.Mkfifo(w.path(), 0o644)) },
			"/etc/k0s/containerd.d/kata.toml is a named pipe, not a regular file: remove it"},
		{"the file is a symlink", "", func(t *testing.T, w fixture) { link(t, w, w.path()) },
			"/etc/k0s/containerd.d/kata.toml must not be a symlink: remove it"},
		{"its directory is a symlink", "", func(t *testing.T, w fixture) { link(t, w, filepath.Dir(w.path())) },
			"/etc/k0s/containerd.d must not be a symlink: remove it"},
		{"its directory is a file", "", func(t *testing.T, w fixture) {
			must(t, os.Remove(filepath.Dir(w.path())))
			must(t, os.WriteFile(filepath.Dir(w.path()), nil, 0o644))
		}, "/containerd.d is a regular file, not a directory"},
		{"the file is immutable", "root chattr", func(t *testing.T, w fixture) {
			w.write(t, "other")
			if out, err := exec.CommandContext(t.Context(), "chattr", "+i", w.path()).CombinedOutput(); err != nil {
				t.Fatalf("chattr: %v: %s", err, out)
			}
			t.Cleanup(func() {
				must(t, exec.CommandContext(context.WithoutCancel(t.Context()), "chattr", "-i", w.path()).Run())
			})
		}, "immutable (to allow changes, run chattr -i)"},
		{"read-only", "root", func(t *testing.T, w fixture) { mount(t, w, "ro") }, "read-only file system: remount it writable"},
		{"its directory is a mount", "root", func(t *testing.T, w fixture) { mountAt(t, filepath.Dir(w.path()), "mode=755", "tmpfs") }, "is on another file system"},
		{"the file is a mount", "root", func(t *testing.T, w fixture) {
			w.write(t, "other")
			must(t, os.WriteFile(victim(w)+".toml", nil, 0o644))
			mountAt(t, w.path(), "bind", victim(w)+".toml")
		}, "is a mount point: unmount"},
		{"full", "root", func(t *testing.T, w fixture) {
			mount(t, w, "size=16k,mode=755")
			must(t, os.Mkdir(filepath.Dir(w.path()), 0o755))
			_ = os.WriteFile(filepath.Join(w.dir, "host/etc/k0s/fills"), make([]byte, 64<<10), 0o600) // fails when it is full
		}, "no space left on device: free some space"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			if tt.parts != "" {
				parts.Need(t, strings.Fields(tt.parts)...)
			}
			w := newFixture(t, t.TempDir())
			must(t, os.Mkdir(victim(w), 0o755))
			source("A")(t, w)
			tt.make(t, w)
			if res := w.run(t); res.Err == nil || !strings.Contains(res.Err.Error(), tt.want) {
				t.Errorf("error %v, want %s", res.Err, tt.want)
			}
			if entries, err := os.ReadDir(victim(w)); err != nil || len(entries) > 0 {
				t.Errorf("behind the symlink: %v, %v", entries, err)
			}
			w.set(t, func(o *objects) {
				if n := w.restarts(t); n != 0 || len(o.Log) > 1 || o.Keys[kata.AppliedAnnotation] != "" {
					t.Errorf("%d restarts, %d patches", n, len(o.Log))
				}
			})
		})
	}
}

// mount mounts a file system at /etc/k0s of the host.
func mount(t *testing.T, fx fixture, options string) {
	t.Helper()
	mountAt(t, filepath.Join(fx.dir, "host", directory), options, "tmpfs")
}

// mountAt mounts a tmpfs or a bind mount.
func mountAt(t *testing.T, at, options, what string) {
	t.Helper()
	args := []string{"-o", options, what, at}
	if what == "tmpfs" {
		args = append([]string{"-t", what}, args...)
	}
	if out, err := exec.CommandContext(t.Context(), "mount", args...).CombinedOutput(); err != nil {
		t.Fatalf("mount: %v: %s", err, out)
	}
	t.Cleanup(func() {
		if out, err := exec.CommandContext(context.WithoutCancel(t.Context()), "umount", "-l", at).CombinedOutput(); err != nil {
			t.Errorf("umount: %v: %s", err, out)
		}
	})
}

// A service that cannot be restarted stays pending, and the next run restarts it.
func TestTarget_oddServices(t *testing.T) {
	hangs := func(ctx context.Context, next command.Runner, c command.Cmd) ([]byte, error) {
		if c.Query {
			return next.Run(ctx, c)
		}
		return nil, context.DeadlineExceeded
	}
	for _, tt := range []struct {
		name  string
		unit  contract.SystemdUnit
		run   runs
		want  string
		fixed func(t *testing.T, fx fixture)
	}{
		{"missing", contract.SystemdUnit{}, nil, "Unit other.service not found", func(t *testing.T, w fixture) { source("A")(t, w) }},
		{"fails", contract.SystemdUnit{Type: "simple"}, nil, "unit failed (exit", nil},
		{"hangs", contract.SystemdUnit{Type: "simple"}, hangs, "deadline exceeded", nil},
	} {
		t.Run(tt.name, func(t *testing.T) {
			w := newFixture(t, t.TempDir())
			other := ref
			other.RestartService = "other.service"
			if tt.unit.Type != "" {
				w.systemd.Add(t, other.RestartService, tt.unit)
				w.systemd.Change(t, func(s *contract.SystemdState) {
					s.Units[other.RestartService].Fails = map[bool]int{true: 1}[tt.name == "fails"]
				})
			}
			w.deliver(t, other, dropIn("A"))
			run := runner{w.systemd, tt.run}
			res := ensure(t, w.target(t, &fakeAPI{fixture: w}, run))
			if res.Err == nil || !strings.Contains(res.Err.Error(), tt.want) {
				t.Errorf("error %v, want %s", res.Err, tt.want)
			}
			if file, record := w.summary(t); file != "A" || record != "A A:pending" {
				t.Errorf("file %s, record %s", file, record)
			}
			w.restarts(t)
			if tt.fixed != nil {
				tt.fixed(t, w)
			}
			if res := w.run(t); res.Err != nil || w.restarts(t) != 1 {
				t.Errorf("the next run: %v, want one restart", res.Err)
			}
			if _, record := w.summary(t); record != "A A:done" {
				t.Errorf("record %s", record)
			}
		})
	}
}

type runs func(ctx context.Context, next command.Runner, c command.Cmd) ([]byte, error)

// runner passes commands through an optional interceptor.
type runner struct {
	next command.Runner
	runs runs
}

func (r runner) Run(ctx context.Context, c command.Cmd) ([]byte, error) {
	if r.runs == nil {
		return r.next.Run(ctx, c)
	}
	return r.runs(ctx, r.next, c)
}
