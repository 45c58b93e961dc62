package freebsd

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/wait"
)

// A dying runner ends with the agent: at one command, before or after it has run.
type dying struct {
	*fakeHost
	left  int // commands until then
	after bool
	last  []string
}

var errKilled = errors.New("the agent was killed")

func (d *dying) Run(ctx context.Context, c command.Cmd) ([]byte, error) {
	// A poll counts once, because the number of its rounds depends on the machine's load.
	if d.left <= 0 || !slices.Equal(c.Argv, d.last) {
		d.left--
	}
	d.last = c.Argv
	if d.left < 0 || d.left == 0 && !d.after {
		return nil, errKilled
	}
	out, err := d.fakeHost.Run(ctx, c)
	if d.left == 0 {
		return nil, errKilled
	}
	return out, err
}

const (
	webRoot   = "zroot/keel/jails/web"
	webVolume = "zroot/keel/volumes/web-data"
)

// up makes a whole jail, or what is missing of it.
func up(ctx context.Context, d driver.Driver, sleep []string) error {
	l := driver.Link{
		Name: "kl0123456789ab", Jail: "keel-web", Bridge: "keel0", MACs: [2]driver.MAC{{2, 1}, {2, 2}},
		Address: netip.MustParsePrefix("10.0.60.5/24"), Gateway: netip.MustParsePrefix("10.0.60.1/24"),
	}
	for _, step := range []func() error{
		func() error { return d.Datasets.Clone(ctx, "zroot/keel/base/x", webRoot, 0) },
		func() error { return d.Datasets.Create(ctx, webVolume, 1<<30, nil) },
		func() error { return d.Mounts.Mount(ctx, "/"+webVolume, "/"+webRoot, "/var/db", false) },
		func() error {
			return d.Jails.Create(ctx, driver.Config{Name: "keel-web", Hostname: "web", Root: "/" + webRoot})
		},
		func() error { return d.Network.EnsureBridge(ctx, l.Bridge) },
		func() error { return d.Network.Attach(ctx, l) },
		func() error { return d.Jails.SetLimits(ctx, "keel-web", driver.Limits{CPU: 200, Memory: 1 << 30}) },
		func() error { return d.Jails.Start(ctx, "keel-web", driver.Command{Argv: sleep}) },
	} {
		if err := step(); err != nil && !errors.Is(err, driver.ErrExists) {
			return err
		}
	}
	return nil
}

// down removes the jail, but neither its volume nor the bridge.
func down(ctx context.Context, d driver.Driver, _ []string) error {
	for _, step := range []func() error{
		func() error { return d.Network.Detach(ctx, "kl0123456789ab") },
		func() error { return d.Jails.Destroy(ctx, "keel-web") },
		func() error { return d.Mounts.Unmount(ctx, "/"+webRoot+"/var/db") },
		func() error { return d.Datasets.Destroy(ctx, webRoot) },
		func() error { return d.Jails.RemoveLimits(ctx, "keel-web") },
		func() error { return d.Jails.Forget(ctx, "keel-web") },
	} {
		if err := step(); err != nil && !errors.Is(err, driver.ErrNotFound) && !errors.Is(err, driver.ErrNotMounted) {
			return err
		}
	}
	return nil
}

// contents lists everything on the host.
func (h *fakeHost) contents() []string {
	h.mu.Lock()
	defer h.mu.Unlock()
	var lines []string
	add := func(format string, args ...any) { lines = append(lines, fmt.Sprintf(format, args...)) }
	for name, c := range h.jails {
		add("jail %s at %s", name, c.root)
	}
	for name, d := range h.datasets {
		name, _, _ = strings.Cut(name, ":") // the rest is random
		origin, _, _ := strings.Cut(d.origin, ":")
		add("dataset %s %s from %s", name, d.quota, origin)
	}
	for _, i := range h.ifaces {
		add("interface %s %q %s in %q: %v %v %v", i.name, i.description, i.ether, i.vnet, i.up, i.inet, i.members)
	}
	add("mounts %v", h.mounts)
	add("rules %v", h.rules)
	slices.Sort(lines)
	return lines
}

// TestDriver_killedAtEveryCommand: whenever the agent is killed, the next one finishes the
// work. Nothing is there twice, and nothing is left.
func TestDriver_killedAtEveryCommand(t *testing.T) {
	sleep := blockingCommand(t)
	work := func(t *testing.T, h *fakeHost, f func(context.Context, driver.Driver, []string) error) []string {
		t.Helper()
		if err := f(t.Context(), New(h.options()), sleep); err != nil {
			t.Fatal(err)
		}
		return h.contents()
	}
	whole := newFakeHost(t)
	made := work(t, whole, up)
	removed := work(t, whole, down)
	if got := strings.Join(removed, "\n"); strings.Contains(got, "web ") || len(made) != len(removed)+5 { // jail, root, its snapshot, two interfaces
		t.Fatalf("made:\n%s\nremoved:\n%s", strings.Join(made, "\n"), got)
	}
	for _, tt := range []struct {
		name     string
		f, first func(context.Context, driver.Driver, []string) error
		want     []string
	}{{"up", up, nil, made}, {"down", down, up, removed}} {
		// killedAt reports whether the work needs n commands, and kills the agent there.
		killedAt := func(t *testing.T, n int, after bool) bool {
			h := newFakeHost(t)
			if tt.first != nil {
				work(t, h, tt.first)
			}
			o, killed := h.options(), &dying{fakeHost: h, left: n, after: after}
			o.Run = killed
			if err := tt.f(t.Context(), New(o), sleep); err == nil && killed.left > 0 {
				return false
			}
			if diff := cmp.Diff(tt.want, work(t, h, tt.f)); diff != "" {
				t.Errorf("killed at command %d (after it ran: %t), -want +got:\n%s", n, after, diff)
			}
			return true
		}
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			n := 1
			for killedAt(t, n, false) && killedAt(t, n, true) {
				n++
			}
			if n < 10 {
				t.Errorf("the agent was killed at only %d commands", n-1)
			}
		})
	}
}

// runnerFunc is a fakeHost whose commands pass through a function.
type runnerFunc struct {
	*fakeHost

	run func(context.Context, command.Cmd) ([]byte, error)
}

func (r runnerFunc) Run(ctx context.Context, c command.Cmd) ([]byte, error) { return r.run(ctx, c) }

// interruptStart makes the jail, and returns the supervisor that a killed agent has detached for its command.
// That has not begun to run.
func interruptStart(t *testing.T, h *fakeHost, argv []string) (supervisor *exec.Cmd) {
	options := h.options()
	options.Run = runnerFunc{h, func(ctx context.Context, c command.Cmd) ([]byte, error) {
		if c.Argv[0] != daemonPath {
			return h.Run(ctx, c)
		}

		supervisor = exec.Command(c.Argv[2], c.Argv[3:]...)
		supervisor.SysProcAttr = &syscall.SysProcAttr{Setsid: true}

		return nil, errKilled
	}}

	if err := up(t.Context(), New(options), argv); !errors.Is(err, errKilled) {
		t.Fatal(err)
	}

	return supervisor
}

// resume starts a supervisor, and waits until it has given up or the jail has one more process.
func resume(t *testing.T, h *fakeHost, supervisor *exec.Cmd) {
	before := len(h.processes())

	if err := supervisor.Start(); err != nil {
		t.Fatal(err)
	}

	exited := make(chan error, 1)
	go func() { exited <- supervisor.Wait() }()

	t.Cleanup(func() { _ = syscall.Kill(-supervisor.Process.Pid, syscall.SIGKILL) })

	poll := wait.Poll{Interval: 5 * time.Millisecond, Timeout: time.Minute}
	err := poll.Until(t.Context(), func() (bool, error) {
		return len(exited) > 0 || len(h.processes()) > before, nil
	})
	if err != nil {
		t.Fatal(err)
	}
}

// On a busy host, the supervisor of an interrupted start may get its turn at any moment of the next start.
func TestStart_afterAnInterruptedOneRunsOneCommand(t *testing.T) {
	sleep := blockingCommand(t)

	for delay := 1; ; delay++ {
		h := newFakeHost(t)
		late := interruptStart(t, h, sleep)
		commands := 0

		options := h.options()
		options.Run = runnerFunc{h, func(ctx context.Context, c command.Cmd) ([]byte, error) {
			out, err := h.Run(ctx, c)

			commands++
			if commands == delay {
				resume(t, h, late)
			}

			return out, err
		}}

		if err := New(options).Jails.Start(t.Context(), "keel-web", driver.Command{Argv: sleep}); err != nil {
			t.Fatal(err)
		}

		if running := h.processes(); len(running) != 1 {
			t.Errorf("resumed after command %d, the jail has the processes %v", delay, running)
		}

		if commands < delay {
			return
		}
	}
}

// A command that is slow to enter its jail would read the description of its successor.
func TestDestroy_endsACommandThatHasNotEntered(t *testing.T) {
	t.Parallel()

	h := newFakeHost(t)
	sleep := blockingCommand(t)

	slow := h.options()
	slow.Enter = append([]string{"/bin/sh", "-c", `kill -STOP $$; exec "$@"`, "sh"}, slow.Enter...)
	d := New(slow)

	if err := up(t.Context(), d, sleep); err != nil {
		t.Fatal(err)
	}

	first, err := h.runs.Last("keel-web")
	if err != nil {
		t.Fatal(err)
	}

	if err := errors.Join(d.Jails.Destroy(t.Context(), "keel-web"), up(t.Context(), New(h.options()), sleep)); err != nil {
		t.Fatal(err)
	}

	if syscall.Kill(first.PID, syscall.SIGKILL) == nil {
		t.Error("the first command has survived its jail")
	}
}

func TestDestroy_cancelsAnInterruptedStart(t *testing.T) {
	h := newFakeHost(t)
	late := interruptStart(t, h, blockingCommand(t))

	if err := New(h.options()).Jails.Destroy(t.Context(), "keel-web"); err != nil {
		t.Fatal(err)
	}

	resume(t, h, late)

	if run, err := h.runs.Last("keel-web"); run.PID != 0 || err != nil {
		t.Errorf("got %+v, %v, want no process", run, err)
	}
}
