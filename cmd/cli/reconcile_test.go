package cli

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/service/restart"
	"github.com/tlspu/keel/core/service/systemd"
)

const waiters = "kind: Note\nname: a\nwant: one\nwait: lock\n---\nkind: Note\nname: b\nwant: two\n---\nkind: Note\nname: c\nwant: three\nwait: other\n"

func TestApply_waits(t *testing.T) {
	first := "Waiting: a: lock is there; retrying in 5s, giving up after 1m0s\n"
	tests := []struct {
		name    string
		args    []string
		have    []string
		waiting func(f *fixture, cancel func())
		code    int
		out     string
		errs    string
		elapsed time.Duration
	}{
		{"nothing", nil, nil, nil, 0, "changed   a\nchanged   b\nchanged   c\n", "", 0},
		{"others go first, and it is reconciled when the lock is free", nil, []string{"lock"}, func(b *fixture, _ func()) {
			if b.elapsed == 15*time.Second {
				delete(b.have, "lock")
			}
		}, 0, "changed   b\nchanged   c\nchanged   a\n", first, 15 * time.Second},
		{"two, each until it can be", nil, []string{"lock", "other"}, func(b *fixture, _ func()) {
			delete(b.have, map[time.Duration]string{5 * time.Second: "other", 10 * time.Second: "lock"}[b.elapsed])
		}, 0, "changed   b\nchanged   c\nchanged   a\n", first + "Waiting: c: other is there; retrying in 5s, giving up after 1m0s\n", 10 * time.Second},
		{"until it gives up", nil, []string{"lock"}, nil, 16,
			"changed   b\nchanged   c\nerror     a: gave up after 1m0s: lock is there\n", first, time.Minute},
		{"until it is interrupted", nil, []string{"lock"}, func(_ *fixture, cancel func()) { cancel() }, 130,
			"changed   b\nchanged   c\nerror     a: interrupted while waiting: lock is there\n", first, 5 * time.Second},
		{"not in a dry run", []string{"--dry-run"}, []string{"lock"}, nil, 16,
			"error     a: waits until 1970-01-01T00:00:06Z: lock is there\nwould change b\n  would write b \"two\"\nwould change c\n  would write c \"three\"\n", "", 0},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			b := newFixture(t)
			for _, name := range tt.have {
				b.have[name] = "held"
			}
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			b.ctx = ctx
			if tt.waiting != nil {
				b.waiting = func() { tt.waiting(b, cancel) }
			}
			code, out, errs := b.run(append([]string{"apply", "--root", b.dir, "-f", b.write("notes.yaml", waiters)}, tt.args...)...)
			errs = strings.TrimSuffix(errs, "Interrupted\n")
			if code != tt.code || b.elapsed != tt.elapsed {
				t.Errorf("exit %d after %s, want %d after %s", code, b.elapsed, tt.code, tt.elapsed)
			}
			if diff := cmp.Diff(tt.out+tt.errs, out+errs); diff != "" {
				t.Errorf("(-want +got):\n%s", diff)
			}
		})
	}
}

// apply first observes all targets concurrently. If one has drifted, the pass must not use
// what others cached: somebody may have changed the host since.
func TestApply_observesAgainAfterDrift(t *testing.T) {
	f := newFixture(t)
	f.have["a"] = "one"
	observations := atomic.Int32{}
	f.looking = func() {
		if observations.Add(1) == 3 { // both were observed
			f.mu.Lock()
			defer f.mu.Unlock()
			f.have["a"] = "by hand"
		}
	}
	docs := f.write("notes.yaml", "kind: Note\nname: a\nwant: one\ncaches: true\n---\nkind: Note\nname: b\nwant: two\n")
	code, out, errs := f.run("apply", "--root", f.dir, "-f", docs)
	if want := "changed   a\nchanged   b\n"; code != 0 || out != want {
		t.Errorf("exit %d, output %q, want %q; %s", code, out, want, errs)
	}
}

// A manager is a handler like one for packages: it writes a file and needs a lock that
// other programs sometimes hold.
type manager struct{ now func() time.Time }

func (manager) Name() string { return "manager" }

func (manager) Validate(map[string]string) error { return nil }

func (manager) Observe(_ context.Context, r handler.Request) (declared, observed drift.State, err error) {
	path := drift.Path{"package"}
	declared = drift.State{{Path: path, Value: r.Params["package"]}}
	data, err := r.Files.Read("/var/lib/manager", 1<<10)
	switch {
	case host.IsMissing(err):
		return declared, drift.State{{Path: path}}, nil
	case err != nil:
		return nil, nil, err
	}
	return declared, drift.State{{Path: path, Value: string(data)}}, nil
}

func (m manager) Ensure(ctx context.Context, c handler.Call) (bool, error) {
	lock, err := os.OpenFile(filepath.Join(c.Params["root"], "lock"), os.O_RDWR, 0)
	if err != nil {
		return false, err
	}
	defer lock.Close() //nolint:errcheck // nothing is written to it
	switch err := syscall.Flock(int(lock.Fd()), syscall.LOCK_EX|syscall.LOCK_NB); {
	case errors.Is(err, syscall.EWOULDBLOCK):
		return false, &drift.Wait{Until: m.now().Add(time.Second), Reason: "another program holds the manager's lock", GiveUp: time.Minute}
	case err != nil:
		return false, err
	}
	return c.Tree.Put(ctx, "/var/lib/manager", strings.NewReader(c.Params["package"]), host.Attr{Parents: 0o755})
}

// A complete Wait: a NodeConfig whose handler needs a lock, beside one for a file. The
// lock becomes free later.
func TestApply_managerLock(t *testing.T) {
	f := newFixture(t)
	f.handlers = []handler.Handler{manager{f.now}}
	held, err := os.Create(filepath.Join(f.dir, "lock"))
	if err != nil {
		t.Fatal(err)
	}
	if err := syscall.Flock(int(held.Fd()), syscall.LOCK_EX); err != nil {
		t.Fatal(err)
	}
	f.waiting = func() {
		if f.elapsed == 3*time.Second {
			if err := held.Close(); err != nil {
				t.Error(err)
			}
		}
	}
	root := filepath.Join(f.dir, "root")
	if err := os.Mkdir(root, 0o755); err != nil {
		t.Fatal(err)
	}
	docs := f.write("docs.yaml", "apiVersion: keel.tlspu.io/v1alpha1\nkind: NodeConfig\nmetadata: {name: nginx}\nspec: {type: manager, params: {package: nginx, root: "+f.dir+"}, services: []}\n---\n"+
		"apiVersion: keel.tlspu.io/v1alpha1\nkind: NodeConfig\nmetadata: {name: motd}\nspec: {type: file, params: {path: /etc/motd, content: hello}}\n")
	code, out, errs := f.runReal("apply", "--root", root, "-f", docs)
	if want := "changed   motd\n  ensure /etc/motd (content)\nchanged   nginx\n  ensure manager (package)\nrecorded as change 1\n"; code != 0 || out != want {
		t.Errorf("exit %d, output %q, want %q", code, out, want)
	}
	if want := "Waiting: nginx: another program holds the manager's lock; retrying in 1s, giving up after 1m0s\n"; errs != want {
		t.Errorf("standard error %q, want %q", errs, want)
	}
	if f.elapsed != 3*time.Second {
		t.Errorf("waited %s", f.elapsed)
	}
	if code, out, _ := f.runReal("apply", "--root", root, "-f", docs); code != 0 || out != "unchanged nginx\nunchanged motd\n" {
		t.Errorf("again: exit %d, %q", code, out)
	}
}

func TestApply_refusesALockoutUnlessAnotherDocumentPreventsIt(t *testing.T) {
	const (
		key    = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBB"
		head   = "---\napiVersion: keel.tlspu.io/v1alpha1\nkind: NodeConfig\n"
		revoke = head + "metadata: {name: a}\nspec: {type: file, params: {path: /ops/.ssh/authorized_keys, content: ''}}\n"
		grant  = head + "metadata: {name: b}\nspec: {type: file, params: {path: /ops/.ssh/authorized_keys2, content: " + key + "}}\n"
	)

	for docs, refused := range map[string]bool{revoke: true, revoke + grant: false} {
		f := newFixture(t)
		f.write("root/etc/passwd", fmt.Sprintf("ops:x:%d:1000::/ops:/bin/sh\n", max(os.Geteuid(), 1)))
		f.write("root/etc/group", "ops:x:1000:\n")
		f.write("root/etc/shadow", "ops:*:1:0:99999:7:::\n")
		f.write("root/etc/sudoers", "ops ALL=(ALL) NOPASSWD: ALL\n")
		f.write("root/etc/ssh/sshd_config", "UsePAM yes\n")
		keys := f.write("root/ops/.ssh/authorized_keys", key+"\n")

		code, out, errs := f.runReal("apply", "--root", f.dir+"/root", "-f", f.write("docs.yaml", docs))
		if left, _ := os.ReadFile(keys); (len(left) > 0) != refused || (code != 0) != refused {
			t.Errorf("refused: %t; exit %d: %s%s", refused, code, out, errs)
		}
	}
}

// A unitUser is a target whose one step fails a number of times because of a unit.
type unitUser struct {
	id       string
	field    string
	failures int
	tries    int
}

func (u *unitUser) ID() string { return u.id }

func (u *unitUser) Observe(context.Context) (declared, observed drift.State, err error) {
	path := drift.Path{u.field}
	return drift.State{{Path: path, Value: true}}, drift.State{{Path: path, Value: u.tries > u.failures}}, nil
}

func (u *unitUser) Plan(context.Context, drift.Report) ([]drift.Step, error) {
	do := func(context.Context) (bool, error) {
		u.tries++
		if u.tries <= u.failures {
			return false, &systemd.UnitError{Unit: "nginx"}
		}

		return true, nil
	}

	return []drift.Step{{Text: u.field, Writes: []drift.Path{{u.field}}, Do: do}}, nil
}

func TestApply_retriesAStartAfterARestart(t *testing.T) {
	for name, tt := range map[string]struct {
		first    string
		later    string
		failures int
		tries    int
		code     int
	}{
		"repaired":          {"active", restart.Field, 1, 2, 0},
		"still broken":      {"active", restart.Field, 9, 2, 16},
		"nothing restarted": {"active", "content", 1, 1, 16},
		"a failed restart":  {restart.Field, restart.Field, 1, 1, 16},
	} {
		f := newFixture(t)
		first := &unitUser{id: "first", field: tt.first, failures: tt.failures}

		kind := plugin.Kind{Name: "Unit", Validate: f.validate, BindingFlags: []string{"root"}}
		kind.Targets = func(context.Context, plugin.Env, []plugin.Doc) ([]drift.Target, error) {
			return []drift.Target{first, &unitUser{id: "later", field: tt.later}}, nil
		}

		var out safeBuffer

		a := f.app(&out, &out, "apply", "--root", f.dir, "-f", f.write("units.yaml", "kind: Unit\nname: a\n"))
		a.set.Backends.Register("units", plugin.Backend{Name: "units", Kinds: []plugin.Kind{kind}})

		code := a.run(t.Context())
		if code != tt.code || first.tries != tt.tries || strings.Count(out.String(), " first") != 1 {
			t.Errorf("%s: exit %d after %d tries:\n%s", name, code, first.tries, out.String())
		}
	}
}
