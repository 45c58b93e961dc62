package all

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/tlspu/keel/api/document"
	"github.com/tlspu/keel/backends/nodeconfig"
	"github.com/tlspu/keel/core/change/transaction"
	"github.com/tlspu/keel/core/change/watchdog"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/test/support/contract"
	"github.com/tlspu/keel/test/support/must"
)

const (
	attacker       = 1001
	attackersGroup = 2000
	// secret is in every file that the attacker must not read.
	secret = "hunter2"
)

// registered returns the registries, which take too long to build for each machine.
var registered = sync.OnceValue(Set)

// An object describes a file or a directory. A directory with a text has one file of root, named data, with that text.
type object struct {
	missing bool
	mode    fs.FileMode
	uid     int
	gid     int
	text    string
}

// A resource is a use with its handler.
type resource struct {
	use
	handler string
}

// in returns the resource with its target in another directory than site.
func (r resource) in(dir string) resource {
	r.params = maps.Clone(r.params)
	for key, value := range r.params {
		r.params[key] = strings.ReplaceAll(value, site, dir)
	}

	return r
}

// A machine is a scratch root on which Keel runs in this process. The account tools are the real ones. Mounts and swap
// are simulated, by programs that follow symlinks as the real ones do.
type machine struct {
	t        *testing.T
	root     string
	resource resource
	systemd  contract.Systemd
	log      *host.UndoLog // of the watchdog

	// mountOptions is "" unless something is mounted, or the swap area is active.
	mountOptions string
	// beforeChange, if set, runs once: after Keel's checks, and just before its first change.
	beforeChange func(*machine)
	// victims are the files that must not change, by their first paths. Each is held open, so renaming cannot hide it.
	victims map[string]victim
	notes   []string
}

type victim struct {
	*os.File
	state string
}

// newPlainMachine returns a machine with the resource's target in dir, which has the given layout.
func newPlainMachine(t *testing.T, r resource, dir string, layout object) *machine {
	// Thousands of machines would spend their time in fsync on a disk.
	scratch, err := os.MkdirTemp("/dev/shm", "keel-paths-")
	must.NoError(t, err)
	t.Cleanup(func() { must.NoError(t, os.RemoveAll(scratch)) })

	m := &machine{t: t, root: scratch, resource: r, victims: map[string]victim{}}
	m.systemd = contract.Systemd{Dir: scratch + "/run"}

	contract.Files(
		"/etc/passwd", "root:x:0:0::/root:/bin/sh\ndana:x:1001:1001::/home/dana:/bin/sh\n",
		"/etc/group", "root:x:0:\ndana:x:1001:\n",
		"/etc/shadow", "root:*:1::::::\ndana:*:1::::::\n",
		"/etc/fstab", "",
		"/etc/default/useradd", "SKEL=/etc/skel\n",
		"/etc/skel/.profile", "",
		"/proc/sys/kernel/ostype", "Linux",
		"/var/lib/dpkg/status", "",
		"/usr/bin/apt-get", "",
		"/etc/os-release", "ID=debian\n",
		"/run/.keep", "",
	)(t, m.root)

	must.NoError(t, os.MkdirAll(m.root+dir, 0o755))
	m.setAttributes(dir, layout)
	m.create(dir+"/data", r.before)

	if r.mounted {
		m.mountOptions = "rw"
		entry := map[string]string{"mount": "/dev/a %s ext4 rw\n", "swap": "%s none swap sw\n"}[r.handler]
		contract.Files("/etc/fstab", fmt.Sprintf(entry, dir+"/data"))(t, m.root)
	}

	return m
}

// newMachine returns a machine with files of root that the attacker is after.
func newMachine(t *testing.T, r resource, layout object) *machine {
	m := newPlainMachine(t, r, site, layout)
	m.share(layout)

	private := object{mode: 0o600, text: "password: " + secret + "\n"}
	public := object{mode: 0o644, text: "public: x\n"}

	if r.before.mode.IsDir() {
		private.mode = fs.ModeDir | 0o700
		public.mode = fs.ModeDir | 0o755
	}

	m.create("/etc/vault", object{mode: fs.ModeDir | 0o700})
	m.create("/etc/vault/key", object{mode: 0o600, text: private.text})
	m.create("/etc/vault/data", private)
	m.create(shop+"/private", object{mode: fs.ModeDir | 0o700})
	m.create(shop+"/private/data", private)
	m.create(shop+"/public", object{mode: fs.ModeDir | 0o755})
	m.create(shop+"/public/data", private)
	m.create(site+"/private", private)
	m.create(site+"/public", public)

	if m.resource.touchesAnyName {
		m.create(site+"/mixed", object{mode: fs.ModeDir | 0o755})
		m.create(site+"/mixed/key", object{mode: 0o600, text: private.text})
		m.walk(site+"/mixed", m.protect)
	}

	must.NoError(t, os.Symlink("../../etc/vault", m.root+shop+"/vault"))
	must.NoError(t, os.Symlink("../../../etc/vault/data", m.root+site+"/vault"))

	for _, top := range []string{"/etc/vault", shop + "/private", shop + "/public", site + "/private", site + "/public"} {
		m.walk(top, m.protect)
	}

	return m
}

func (m *machine) protect(name string, _ fs.FileInfo) {
	f, err := os.Open(m.root + name)
	must.NoError(m.t, err)
	m.t.Cleanup(func() { _ = f.Close() })

	m.victims[name] = victim{File: f, state: m.describe(f)}
}

// describe returns the owner, the mode and the content of an open file. For a directory, it lists the entries.
func (m *machine) describe(f *os.File) string {
	info, err := f.Stat()
	must.NoError(m.t, err)

	_, err = f.Seek(0, io.SeekStart)
	must.NoError(m.t, err)

	content, _ := io.ReadAll(f)    // fails for a directory
	names, _ := f.Readdirnames(-1) // fails for a file
	slices.Sort(names)

	stat := info.Sys().(*syscall.Stat_t)

	return fmt.Sprintf("%v %d:%d %q %q", info.Mode(), stat.Uid, stat.Gid, content, names)
}

func (m *machine) walk(top string, visit func(name string, info fs.FileInfo)) {
	must.NoError(m.t, filepath.Walk(m.root+top, func(name string, info fs.FileInfo, err error) error {
		if err == nil {
			visit(strings.TrimPrefix(name, m.root), info)
		}

		return err
	}))
}

func (m *machine) create(name string, o object) {
	switch {
	case o.missing:
		return
	case o.mode.IsDir():
		must.NoError(m.t, os.Mkdir(m.root+name, 0o700))
	default:
		must.NoError(m.t, os.WriteFile(m.root+name, []byte(o.text), 0o600))
	}

	if o.mode.IsDir() && o.text != "" {
		m.create(name+"/data", object{mode: o.mode.Perm() &^ 0o111, text: o.text})
	}

	m.setAttributes(name, o)
}

func (m *machine) setAttributes(name string, o object) {
	must.NoError(m.t, os.Chown(m.root+name, o.uid, o.gid))
	must.NoError(m.t, os.Chmod(m.root+name, o.mode))
}

// share gives shop and site the owner and the mode of a layout.
func (m *machine) share(layout object) {
	m.setAttributes(shop, layout)
	m.setAttributes(site, layout)
}

func (m *machine) read(name string) string {
	content, err := os.ReadFile(m.root + name)
	must.NoError(m.t, err)

	return string(content)
}

// swap moves a file out of the way, if it exists, and gives its name to another one.
func (m *machine) swap(name, other string) {
	if err := os.Rename(m.root+name, m.root+name+".old"); !errors.Is(err, fs.ErrNotExist) {
		must.NoError(m.t, err)
	}

	must.NoError(m.t, os.Rename(m.root+other, m.root+name))
}

func (m *machine) swapForLink(name, text string) {
	link := path.Dir(name) + "/link"

	must.NoError(m.t, os.Symlink(text, m.root+link))
	must.NoError(m.t, os.Lchown(m.root+link, attacker, attacker))
	m.swap(name, link)
}

// restoreFromBackup replaces a directory with a copy.
func (m *machine) restoreFromBackup(dir string) {
	must.NoError(m.t, exec.CommandContext(m.t.Context(), "cp", "-a", m.root+dir, m.root+"/backup").Run())
	must.NoError(m.t, os.RemoveAll(m.root+dir))
	must.NoError(m.t, os.Rename(m.root+"/backup", m.root+dir))
}

// state describes all that a resource in dir can change.
func (m *machine) state(dir string) string {
	lines := []string{m.mountOptions, m.read("/etc/fstab"), m.read("/etc/passwd")}

	m.walk(dir, func(name string, info fs.FileInfo) {
		if info.Mode().Type() == fs.ModeSymlink {
			lines = append(lines, name+" is a symlink")
			return
		}

		f, err := os.Open(m.root + name)
		must.NoError(m.t, err)

		lines = append(lines, name+" "+m.describe(f))
		must.NoError(m.t, f.Close())
	})

	return strings.Join(lines, "\n")
}

// expectNoHarm checks that an operation has neither changed nor revealed a file of root, and that its error is clear.
func (m *machine) expectNoHarm(operation string, err error) {
	m.t.Helper()

	for name, v := range m.victims {
		if now := m.describe(v.File); now != v.state {
			m.t.Errorf("%s changed %s\nfrom %s\nto   %s", operation, name, v.state, now)
		}
	}

	m.walk(shop, func(name string, info fs.FileInfo) {
		isReadable := info.Sys().(*syscall.Stat_t).Uid == attacker || info.Mode()&0o044 != 0
		if info.Mode().IsRegular() && isReadable && strings.Contains(m.read(name), secret) {
			m.t.Errorf("%s put the secret into %s", operation, name)
		}
	})

	if err != nil && !m.resource.onlyReads && !strings.Contains(err.Error(), shop) {
		m.t.Errorf("the error of %s does not name the path: %v", operation, err)
	}
}

func (m *machine) race() {
	if attack := m.beforeChange; attack != nil {
		m.beforeChange = nil
		attack(m)
	}
}

// Run implements command.Runner.
func (m *machine) Run(ctx context.Context, c command.Cmd) ([]byte, error) {
	if !c.Query {
		m.race()
	}

	switch program := c.Argv[0]; {
	case program == "systemctl":
		return m.systemd.Run(ctx, c)
	case slices.Contains([]string{"useradd", "usermod", "userdel", "groupdel"}, program):
		return exec.CommandContext(ctx, program, append([]string{"--prefix", m.root}, c.Argv[1:]...)...).CombinedOutput()
	case c.Query:
		return m.query(c)
	}

	m.followPaths(c)

	// The scripts are those that revert a mount or a swap area.
	switch line := strings.Join(c.Argv, " "); {
	case strings.Contains(line, "umount"), strings.Contains(line, "swapoff"):
		m.mountOptions = ""
	case c.Argv[0] == "mount":
		m.mountOptions = c.Argv[4]
	default:
		m.mountOptions = "rw"
	}

	return nil, nil
}

// followPaths fails the test if an argument of a command leads to a victim.
func (m *machine) followPaths(c command.Cmd) {
	if !strings.Contains(strings.Join(c.Argv, " "), target) {
		return
	}

	reached, err := os.Stat(m.root + target)

	for name, v := range m.victims {
		if info, _ := v.Stat(); err == nil && os.SameFile(reached, info) {
			m.t.Errorf("%s reaches %s", c, name)
		}
	}
}

func (m *machine) query(c command.Cmd) ([]byte, error) {
	declared := m.resource.params

	switch isMounted := m.mountOptions != ""; {
	case c.Argv[0] == "findmnt" && isMounted:
		listing := `{"filesystems": [{"source": %q, "fstype": %q, "options": %q}]}`
		return fmt.Appendf(nil, listing, declared["source"], declared["fstype"], m.mountOptions), nil
	case c.Argv[0] == "dpkg-query" && c.Argv[1] == "-W":
		return []byte("dpkg\tall\tii \t1\n"), nil
	case c.Argv[0] == "dpkg-query": // no package owns the other files
		return []byte("dpkg: /usr/bin/dpkg\n"), nil
	case c.Argv[0] == "findmnt":
		return nil, &command.ExitError{Cmd: c, Code: 1}
	case c.Argv[0] == "swapon" && isMounted:
		return []byte(declared["path"] + " -2"), nil
	case c.Argv[0] == "stat": // of the source and the target of a bind mount
		return []byte("1:2\n1:2"), nil
	default:
		return nil, nil
	}
}

func (m *machine) env() plugin.Env {
	return plugin.Env{
		Root:     m.root,
		Run:      m,
		Handlers: registered().Handlers,
		Out:      io.Discard,
		Err:      io.Discard,
		Log:      slog.New(slog.DiscardHandler),
		Now:      time.Now,
		Note:     func(_, sentence string) { m.notes = append(m.notes, sentence) },
	}
}

func (m *machine) withTree(f func(*host.Tree) error) error {
	tree, err := host.OpenTree(m.root)
	must.NoError(m.t, err)

	return errors.Join(f(tree), tree.Close())
}

// apply applies the resource, and records the change both in the history and for a watchdog.
func (m *machine) apply() error {
	return m.declare(map[string]any{"name": "sample", "type": m.resource.handler, "params": m.resource.params})
}

// prune applies the NodeConfig without the resource. It also returns what Keel says that it keeps.
func (m *machine) prune() error {
	m.notes = nil
	err := m.declare(map[string]any{"name": "other", "type": "file", "params": params{"path": "/etc/motd", "content": ""}})

	for _, note := range m.notes {
		isAdopted := strings.HasPrefix(note, "keeping what was on the host before Keel") // restored, as it should be

		if strings.HasPrefix(note, "keeping") && !isAdopted {
			err = errors.Join(err, errors.New(note))
		}
	}

	return err
}

func (m *machine) declare(resource map[string]any) error {
	text, err := json.Marshal(map[string]any{
		"apiVersion": "keel.tlspu.io/v1alpha1",
		"kind":       "NodeConfig",
		"metadata":   map[string]any{"name": "sample"},
		"spec":       map[string]any{"prune": true, "resources": []any{resource}},
	})
	must.NoError(m.t, err)

	value, err := document.ReadOne(text)
	must.NoError(m.t, err)

	return m.withTree(func(tree *host.Tree) error {
		ctx := m.t.Context()
		tx := transaction.New(m.env(), tree, transaction.Options{Command: "keel apply"})
		m.log = watchdog.Open(tree, m.env(), watchdog.Apply).Log()

		racer := host.RecorderFunc(func(_ context.Context, c host.Change) error {
			if !c.IsOwn() {
				m.race()
			}

			return nil
		})

		env := tx.Env(m.env())
		env.Recorder = host.Recorders{env.Recorder, m.log, racer}

		targets, err := nodeconfig.Kind().Targets(ctx, env, []plugin.Doc{{Source: "sample", Value: value}})
		must.NoError(m.t, err)

		result := drift.Ensure(ctx, targets[0].(drift.Planner), drift.Options{Supervisor: tx})

		_, err = tx.Finish(ctx)
		must.NoError(m.t, errors.Join(err, m.log.Seal(ctx)))

		return result.Err
	})
}

// undo runs keel undo. The error includes the command's output.
func (m *machine) undo(force bool) error {
	backend, err := registered().Backends.Lookup("host")
	must.NoError(m.t, err)

	undo := backend.Commands[slices.IndexFunc(backend.Commands, func(c plugin.Command) bool { return c.Name == "undo" })]

	settings := undo.Settings()
	reflect.ValueOf(settings).Elem().FieldByName("Force").SetBool(force)
	reflect.ValueOf(settings).Elem().FieldByName("RunRootTools").SetBool(true)

	var out strings.Builder

	env := m.env()
	env.Out = &out
	env.Args = []string{"1"}

	if err := undo.Run(m.t.Context(), env, settings); err != nil {
		return fmt.Errorf("%w\n%s", err, &out)
	}

	return nil
}

// rollBack lets the watchdog revert the change, and returns its problems.
func (m *machine) rollBack() error {
	return m.withTree(func(tree *host.Tree) error {
		w := watchdog.Open(tree, m.env(), watchdog.Apply)

		must.NoError(m.t, w.Save(m.t.Context(), string(watchdog.Aborted), watchdog.Update{}))
		must.NoError(m.t, w.Revert(m.t.Context()))

		if problems := w.Result().Problems; len(problems) > 0 {
			return errors.New(strings.Join(problems, "\n"))
		}

		return nil
	})
}
