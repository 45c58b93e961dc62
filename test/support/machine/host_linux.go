package machine

import (
	"bytes"
	"cmp"
	"context"
	_ "embed"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/test/support/await"
	"github.com/tlspu/keel/test/support/parts"
)

//go:embed boot.sh
var bootScript string

// Options configures a Host. The zero value is a clean Debian named debian.
type Options struct {
	Name string // hostname
	Root string // root file system, see parts.Dir; defaults to debian-root
	// Containers lets the host run a container runtime and a kubelet.
	Containers bool
	// UserNamespace puts the host into a user namespace of 65,536 IDs with delegated cgroups, as in LXC. Its root has no
	// capabilities outside that namespace. Unlike in LXC, the IDs are not shifted, so hosts can share a root file system.
	UserNamespace bool
	// Links maps paths on the host to files in a temporary directory of the test. They become hard
	// links, so hosts share a large program without copying it. They must not be modified in place.
	Links map[string]string
	// Prepare, if set, changes the root before systemd starts.
	Prepare func(root string) error
}

func (o Options) root() string { return cmp.Or(o.Root, "debian-root") }

// Host is a Debian system with systemd as PID 1, in its own namespaces and on an overlay
// file system. It stops with its test, even if the test process is killed.
type Host struct {
	PID int // of its systemd, in the PID namespace of the test
	// MayDegrade lets a reboot succeed although units have failed.
	MayDegrade bool

	containers bool
	userns     bool
	port       *port // nil unless attached to a Switch
	name       string
	nsenter    string // path of the program on this machine
	base       string // lower directory of the overlay
	disk       string // upper and work directories of the overlay
	off        func() // nil while the host is powered off
}

// Boot starts a host and waits until it is up. It skips the test if that is not
// possible; see package parts.
func Boot(t testing.TB, o Options) *Host {
	t.Helper()
	parts.Need(t, "root", o.root(), "cgroup2", "mounted root", "nsenter", "unshare", "mount")

	h, err := newHost(o, t.TempDir())
	if err != nil {
		t.Fatal(err)
	}

	t.Cleanup(func() { h.Off() })

	if err := h.powerOn(t.Context()); err != nil {
		t.Fatal(err)
	}

	return h
}

// newHost returns a host that is off.
func newHost(o Options, disk string) (*Host, error) {
	parts.DefaultSignals() // for the commands on the host

	h := &Host{name: o.Name, containers: o.Containers, userns: o.UserNamespace, base: parts.Dir(o.root()), disk: disk}
	if h.name == "" {
		h.name = "debian"
	}

	var err error
	h.nsenter, err = exec.LookPath("nsenter")
	if err != nil {
		return nil, err
	}

	for path, file := range o.Links {
		path = filepath.Join(disk, "upper", path)
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			return nil, err
		}

		if err := os.Link(file, path); err != nil {
			return nil, err
		}
	}

	return h, h.install(o.Prepare)
}

// Reboot cuts the power and boots the host again from its disk.
func (h *Host) Reboot(ctx context.Context) error {
	h.Off()
	return h.powerOn(ctx)
}

// Off cuts the power: it kills every process on the host. Reboot turns it on again.
func (h *Host) Off() {
	if h.off != nil {
		h.off()
		h.off = nil
	}
}

// Root returns a path to the host's root while the host is on. Absolute symlinks below
// it lead out of it, as in a pod.
func (h *Host) Root() string { return fmt.Sprintf("/proc/%d/root", h.PID) }

// Argv returns the command line that runs argv on the host as root.
func (h *Host) Argv(argv ...string) []string {
	return append([]string{h.nsenter, "-t", strconv.Itoa(h.PID), "-a", "--"}, argv...)
}

// Runner returns a Runner that runs commands on the host like Argv.
func (h *Host) Runner() command.Runner { return hostRunner{h} }

type hostRunner struct{ host *Host }

// Run runs a command on the host.
func (r hostRunner) Run(ctx context.Context, c command.Cmd) ([]byte, error) {
	original := c
	c.Argv = r.host.Argv(c.Argv...)

	out, err := command.Exec{}.Run(ctx, c)
	if exit, ok := errors.AsType[*command.ExitError](err); ok {
		exit.Cmd = original
	}

	return out, err
}

// Exec runs a command on the host and returns its standard output without the final
// newline. An error fails the test.
func (h *Host) Exec(t testing.TB, argv ...string) string {
	t.Helper()

	out, err := h.exec(t.Context(), argv...)
	if err != nil {
		t.Fatal(err)
	}

	return out
}

func (h *Host) exec(ctx context.Context, argv ...string) (string, error) {
	argv = h.Argv(argv...)
	cmd := exec.CommandContext(ctx, argv[0], argv[1:]...)
	cmd.Env = []string{"PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", "LC_ALL=C"}
	var stderr bytes.Buffer
	cmd.Stderr = &stderr

	out, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("run %v: %w: %s", argv[5:], err, stderr.Bytes())
	}

	return strings.TrimSuffix(string(out), "\n"), err
}

// install creates the disk.
func (h *Host) install(prepare func(root string) error) error {
	for _, name := range []string{"upper", "work", "root"} {
		if err := os.MkdirAll(filepath.Join(h.disk, name), 0o755); err != nil {
			return err
		}
	}

	if prepare == nil {
		return nil
	}

	root := filepath.Join(h.disk, "root")
	if err := syscall.Mount("overlay", root, "overlay", 0, h.overlay()); err != nil {
		return fmt.Errorf("mount an overlay over %s: %w", h.base, err)
	}

	prepareErr := prepare(root)

	// A child that another goroutine has just forked may still have a prepared file open.
	return errors.Join(prepareErr, syscall.Unmount(root, syscall.MNT_DETACH))
}

func (h *Host) overlay() string {
	upper := filepath.Join(h.disk, "upper")
	work := filepath.Join(h.disk, "work")

	options := "lowerdir=" + h.base + ",upperdir=" + upper + ",workdir=" + work
	if h.userns {
		options += ",userxattr"
	}

	return options
}

// powerOn boots the host.
func (h *Host) powerOn(ctx context.Context) error {
	cgroup, err := newCgroup()
	if err != nil {
		return err
	}

	// systemd's console output, in case it does not come up.
	console, err := os.Create(filepath.Join(h.disk, "console"))
	if err != nil {
		return err
	}
	defer func() { _ = console.Close() }()

	var v1Cgroups []string
	if h.containers {
		v1Cgroups, err = newV1Cgroups()
		if err != nil {
			return err
		}
	}

	cmd := h.bootCommand(v1Cgroups)
	cmd.Stdout = console
	cmd.Stderr = console

	group, err := os.Open(cgroup)
	if err != nil {
		return err
	}
	defer func() { _ = group.Close() }()

	// Killing PID 1 kills everything in its PID namespace.
	cmd.SysProcAttr = &syscall.SysProcAttr{
		Cloneflags:  syscall.CLONE_NEWNS | syscall.CLONE_NEWPID | syscall.CLONE_NEWUTS | syscall.CLONE_NEWIPC | syscall.CLONE_NEWNET,
		Setsid:      true,
		UseCgroupFD: true,
		CgroupFD:    int(group.Fd()),
	}

	if h.userns {
		ids := []syscall.SysProcIDMap{{Size: 65536}}

		cmd.SysProcAttr.Cloneflags |= syscall.CLONE_NEWUSER
		cmd.SysProcAttr.UidMappings = ids
		cmd.SysProcAttr.GidMappings = ids
		cmd.SysProcAttr.GidMappingsEnableSetgroups = true
	}

	systemd, err := Start(cmd)
	if err != nil {
		removeCgroup(cgroup)
		return fmt.Errorf("boot %s: %w", h.name, err)
	}

	h.PID = systemd.PID

	h.off = func() {
		if h.port != nil { // first, or the kernel would close the host's connections gracefully
			h.port.unplug(context.WithoutCancel(ctx))
		}

		// Killing the cgroup also kills processes that a runner started outside the PID
		// namespace.
		_ = os.WriteFile(filepath.Join(cgroup, "cgroup.kill"), []byte("1"), 0)

		for _, dir := range v1Cgroups {
			thawCgroup(dir)
		}

		systemd.Kill()

		for _, dir := range append(v1Cgroups, cgroup) {
			removeCgroup(dir)
		}
	}

	if h.port != nil {
		if err := h.port.plug(ctx, h.PID); err != nil {
			return fmt.Errorf("boot %s: %w", h.name, err)
		}
	}

	ctx, cancel := context.WithTimeout(ctx, await.Timeout())
	defer cancel()

	if err := h.awaitBoot(ctx, systemd.exited); err != nil {
		output, _ := os.ReadFile(console.Name())
		h.Off()
		return fmt.Errorf("boot %s: %w\n%s", h.name, err, output)
	}

	return nil
}

// bootCommand returns the command that enters the cgroups and runs the boot script.
func (h *Host) bootCommand(v1Cgroups []string) *exec.Cmd {
	const enterCgroups = `for dir in $V1_CGROUPS; do echo 0 >"$dir/cgroup.procs"; done; exec unshare --cgroup -- "$@"`

	cmd := exec.Command("sh", "-ec", enterCgroups, "sh", "sh", "-ec", bootScript, "boot.sh")
	cmd.Env = []string{
		"PATH=" + os.Getenv("PATH"),
		"OVERLAY=" + h.overlay(),
		"ROOT=" + filepath.Join(h.disk, "root"),
		"NAME=" + h.name,
		"DISK=" + h.disk,
		"CONTAINERS=" + strconv.FormatBool(h.containers),
		"V1_CGROUPS=" + strings.Join(v1Cgroups, " "),
	}

	return cmd
}

// awaitBoot waits until systemd has finished booting.
func (h *Host) awaitBoot(ctx context.Context, exited <-chan struct{}) error {
	tick := time.NewTicker(50 * time.Millisecond)
	defer tick.Stop()

	state := "nothing"
	for {
		select {
		case <-exited:
			return errors.New("it exited")
		case <-ctx.Done():
			return fmt.Errorf("systemctl is-system-running reports %s: %w", state, ctx.Err())
		case <-tick.C:
		}

		out, err := h.exec(ctx, "systemctl", "is-system-running")
		state = out
		if state == "running" || (state == "degraded" && h.MayDegrade) {
			return nil
		}

		if state == "degraded" {
			failed, _ := h.exec(ctx, "systemctl", "--failed", "--no-legend", "--plain")
			return fmt.Errorf("units failed:\n%s", failed)
		}

		if state == "" && err != nil {
			state = err.Error()
		}
	}
}
