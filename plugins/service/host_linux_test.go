package service

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/service/systemd"
	"github.com/tlspu/keel/test/support/contract"
	"github.com/tlspu/keel/test/support/machine"
)

// units creates units as packages install them.
func units(t testing.TB, root string) {
	for name, text := range map[string]string{
		packaged + "web.service":      sleeps + install + "Alias=www.service\n",
		packaged + "web@.service":     sleeps + install,
		packaged + "static.service":   sleeps,
		packaged + "indirect.service": sleeps + "[Install]\nAlso=web.service\n",
		packaged + "failing.service":  "[Service]\nType=oneshot\nRemainAfterExit=yes\nExecStart=false\n" + install,
		packaged + "once.service":     "[Service]\nType=oneshot\nExecStart=touch /ran\n" + install,
		packaged + "vendor.service":   "-> /dev/null",
		own + "local.service":         sleeps + install,
		"opt/linked.service":          sleeps + install,
	} {
		write(t, root, name, text)
	}
}

func boot(t *testing.T) *machine.Host {
	return machine.Boot(t, machine.Options{Prepare: func(root string) error { units(t, root); return nil }})
}

// ensure runs one NodeConfig.
func ensure(t *testing.T, e *handler.Executor, unit string, settings ...string) drift.Result {
	t.Helper()
	params := map[string]string{"unit": unit}
	for _, setting := range settings {
		key, value, _ := strings.Cut(setting, "=")
		params[key] = value
	}
	e.Forget()
	return drift.Ensure(t.Context(), e.Target(handler.Spec{ID: "sample", Handler: New(), Params: params}), drift.Options{})
}

func TestHost_systemd(t *testing.T) {
	h := boot(t)
	t.Run("settings", func(t *testing.T) { settings(t, h) })
	t.Run("processes do not grow with services", func(t *testing.T) { processes(t, h) })
	t.Run("contract", func(t *testing.T) { onHost(t, h) })
}

func settings(t *testing.T, h *machine.Host) {
	m := contract.Machine(t, h.Root(), h.Runner())
	for _, c := range []struct {
		before, unit, settings string // before is a command on the host
		changed                bool
		wantErr                string
		is                     string // output of systemctl is-enabled and is-active afterwards
	}{
		{unit: "web", settings: "enabled=true active=true", changed: true, is: "enabled active"},
		{unit: "web.service", settings: "enabled=true active=true", is: "enabled active"},
		{unit: "www.service", settings: "active=true", wantErr: "it is an alias", is: "alias active"},
		{before: "kill $(systemctl show --value -p MainPID web.service); while systemctl -q is-active web.service; do :; done",
			unit: "web", settings: "active=true", changed: true, is: "enabled active"},
		{unit: "web", settings: "active=false", changed: true, is: "enabled inactive"},
		{unit: "web", settings: "enabled=false masked=true", changed: true, is: "masked inactive"},
		{unit: "web", settings: "enabled=true active=true", wantErr: "it is masked, and Keel unmasks a unit only if you declare that", is: "masked inactive"},
		{unit: "web", settings: "enabled=true active=true masked=false", changed: true, is: "enabled active"},
		{before: "systemctl disable web; systemctl enable --runtime web", unit: "web", settings: "enabled=true", changed: true, is: "enabled active"},
		{unit: "web", settings: "enabled=false", changed: true, is: "disabled active"},
		{before: "systemctl stop web; systemctl mask --runtime web", unit: "web", settings: "masked=true", changed: true, is: "masked inactive"},
		{unit: "web", settings: "masked=false", changed: true, is: "disabled inactive"},
		{before: "systemctl start web; systemctl mask web", unit: "web", settings: "active=false", changed: true, is: "masked inactive"},

		{before: "printf '[Service]\nExecStartPre=touch /current\n' >>/usr/lib/systemd/system/web@.service",
			unit: "web@a.service", settings: "enabled=true active=true", changed: true, is: "enabled active"},
		{unit: "web@a.service", settings: "enabled=true active=true", is: "enabled active"},
		{unit: "web@b.service", settings: "enabled=false active=false", is: "disabled inactive"},
		{unit: "web@a.service", settings: "enabled=false active=false masked=true", changed: true, is: "masked inactive"},

		{unit: "static.service", settings: "enabled=false active=true", changed: true, is: "static active"},
		{unit: "static.service", settings: "enabled=true active=false", wantErr: "it is static", is: "static active"},
		{unit: "indirect.service", settings: "enabled=true", wantErr: "it is indirect", is: "indirect inactive"},
		{unit: "local.service", settings: "active=true masked=false", changed: true, is: "disabled active"},
		{unit: "local.service", settings: "active=false masked=true", wantErr: "/etc/systemd/system/local.service is in the way", is: "disabled active"},
		{unit: "ctrl-alt-del.target", settings: "masked=true", changed: true, is: "masked inactive"},
		{before: "test $(systemctl show --value -p LoadState reboot.target) = loaded", unit: "ctrl-alt-del.target", settings: "masked=false", changed: true, is: "alias inactive"},
		{unit: "vendor.service", settings: "masked=false", wantErr: "its package masks it", is: "masked inactive"},
		{before: "systemctl enable /opt/linked.service", unit: "linked.service", settings: "enabled=false", wantErr: "which systemctl disable removes too", is: "enabled inactive"},
		{unit: "failing.service", settings: "active=true", changed: true, wantErr: "unit failed (exit status 1)", is: "disabled failed"},
		{unit: "failing.service", settings: "active=false", is: "disabled failed"},
		{unit: "once.service", settings: "active=true", wantErr: "a oneshot unit does not stay active: omit active", is: "disabled inactive"},
		{unit: "nope.service", settings: "enabled=false active=false", wantErr: "systemd has no such unit", is: "not-found inactive"},
		{unit: "nope.socket", settings: "active=false masked=true", changed: true, is: "masked inactive"},
		{unit: "tmp.mount", settings: "active=true", is: "static active"},
	} {
		t.Run(c.unit+" "+c.settings, func(t *testing.T) {
			if c.before != "" {
				h.Exec(t, "sh", "-ec", c.before)
			}
			check(t, ensure(t, m, c.unit, strings.Fields(c.settings)...), c.changed, c.wantErr)
			name := systemd.FullName(c.unit)
			is := h.Exec(t, "sh", "-c", "systemctl is-enabled -- $0 2>/dev/null; true", name) + " " + h.Exec(t, "sh", "-c", "systemctl is-active -- $0; true", name)
			if is != c.is {
				t.Errorf("systemctl reports %q, want %q", is, c.is)
			}
		})
	}
	if _, err := os.Stat(filepath.Join(h.Root(), "ran")); err == nil {
		t.Error("the oneshot ran")
	}
	if _, err := os.Stat(filepath.Join(h.Root(), "current")); err != nil {
		t.Errorf("a unit started with a previous version of its file: %v", err)
	}
}

// counting counts commands.
type counting struct {
	command.Runner
	n atomic.Int32
}

func (c *counting) Run(ctx context.Context, cmd command.Cmd) ([]byte, error) {
	c.n.Add(1)
	return c.Runner.Run(ctx, cmd)
}

func processes(t *testing.T, h *machine.Host) {
	h.Exec(t, "sh", "-ec", "for i in $(seq 20); do systemctl -q enable --now web@$i.service; done")
	run := &counting{Runner: h.Runner()}
	m := contract.Machine(t, h.Root(), run)
	for i := range 20 {
		unit := fmt.Sprintf("web@%d.service", i+1)
		target := m.Target(handler.Spec{ID: unit, Handler: New(), Params: map[string]string{"unit": unit, enabled: "true", active: "true", masked: "false"}})
		if res := drift.Ensure(t.Context(), target, drift.Options{}); res.Err != nil || res.Changed {
			t.Fatalf("%s: %+v", unit, res)
		}
	}
	if n := run.n.Load(); n != 2 {
		t.Errorf("a pass over 20 services ran %d commands, want 2", n)
	}
}

// onHost runs the contract with a real systemd. Each case has directories of its own, which
// take the place of those that systemd reads.
func onHost(t *testing.T, h *machine.Host) {
	c, n := suite(), 0
	c.Dir = func(t testing.TB) string {
		n++
		dir := filepath.Join(h.Root(), "srv", strconv.Itoa(n))
		if err := os.Mkdir(dir, 0o755); err != nil {
			t.Fatal(err)
		}
		return dir
	}
	c.Machine = func(t testing.TB, root string) command.Runner {
		h.Exec(t, "sh", "-ec", `
			mkdir -p $0/etc/systemd/system $0/usr/lib/systemd/system
			systemctl -q stop web.service new.service 2>/dev/null || true
			umount -q /etc/systemd/system /usr/local/lib/systemd/system || true
			mount --bind $0/etc/systemd/system /etc/systemd/system
			mount --bind $0/usr/lib/systemd/system /usr/local/lib/systemd/system
			systemctl daemon-reload
			systemctl start web.service`, strings.TrimPrefix(root, h.Root()))
		return h.Runner()
	}
	c.Good = slices.DeleteFunc(c.Good, func(g contract.Good) bool {
		root := t.TempDir()
		g.Setup(t, root)
		_, err := os.Stat(filepath.Join(root, "run/systemd/system"))
		return err != nil
	})
	c.Bad = c.Bad[:1] // these never reach a machine
	h.Exec(t, "mkdir", "-p", "/usr/local/lib/systemd/system")
	contract.Handler(t, c)
}

// A unit enabled on the root of an image, through chroot, runs after boot. It has the
// same symlinks as one enabled by systemctl on a running host.
func TestHost_imageGetsTheSameSymlinks(t *testing.T) {
	var made map[string]string
	h := machine.Boot(t, machine.Options{Prepare: func(root string) error {
		units(t, root)
		run, err := command.At(root, command.Chroot)
		if err != nil {
			return err
		}
		tree, err := host.OpenTree(root)
		if err != nil {
			return err
		}
		defer func() { _ = tree.Close() }()
		m := handler.NewExecutor(root, tree, run)
		for _, changed := range []bool{true, false} {
			check(t, ensure(t, m, "web", "enabled=true", "active=true"), changed, "")
			check(t, ensure(t, m, "web@a.service", "enabled=true"), changed, "")
			check(t, ensure(t, m, "nope.socket", "masked=true"), changed, "")
		}
		check(t, ensure(t, m, "local", "active=true"), false, "")
		check(t, ensure(t, m, "nope.service", "enabled=true"), false, "systemd has no such unit")
		made = symlinks(t, root)
		return nil
	}})
	if is := h.Exec(t, "systemctl", "is-active", "web.service", "web@a.service"); is != "active\nactive" {
		t.Errorf("after the boot the units are %q", is)
	}
	h.Exec(t, "sh", "-ec", "systemctl disable web web@a; systemctl unmask nope.socket")
	if diff := cmp.Diff(made, symlinks(t, h.Root())); diff == "" {
		t.Error("systemctl removed nothing")
	}
	h.Exec(t, "sh", "-ec", "systemctl enable web web@a; systemctl mask nope.socket")
	if diff := cmp.Diff(made, symlinks(t, h.Root())); diff != "" {
		t.Errorf("symlinks of Keel (-) and of systemctl (+):\n%s", diff)
	}
}

// symlinks returns the symlinks in /etc/systemd/system with their texts.
func symlinks(t *testing.T, root string) map[string]string {
	t.Helper()
	found := map[string]string{}
	top := filepath.Join(root, own)
	err := filepath.WalkDir(top, func(path string, d os.DirEntry, err error) error {
		if err == nil && d.Type() == os.ModeSymlink {
			found[strings.TrimPrefix(path, top)], err = os.Readlink(path)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return found
}
