package linux

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/internal/netthread"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/statefile"
)

type jails struct{ *system }

const (
	bundleFile = "/jail.json"
	// mainContainer is the name of the runc container that runs the jail's own command.
	mainContainer = "main"
)

func (j jails) dir(name string) string { return j.RunDir + "/jails/" + name }

func (j jails) netns(name string) string { return j.dir(name) + "/netns" }

func (j jails) file(name string, i int) string {
	return j.dir(name) + "/file" + strconv.Itoa(i)
}

func (j jails) load(name string) (b bundle, err error) {
	err = loadState(j.dir(name)+bundleFile, &b)
	b.Runtime = cmp.Or(b.Runtime, runc)

	return b, err
}

func (j jails) List(context.Context) (map[string]driver.Running, error) {
	entries, err := os.ReadDir(j.dir(""))

	return j.describe(namesOf(entries)), err
}

func namesOf(entries []os.DirEntry) (names []string) {
	for _, entry := range entries {
		names = append(names, entry.Name())
	}

	return names
}

// describe returns the state of each named jail. It omits jails that do not exist.
func (j jails) describe(names []string) map[string]driver.Running {
	list := make(map[string]driver.Running, len(names))
	for _, name := range names {
		b, err := j.load(name)
		switch {
		case errors.Is(err, driver.ErrNotFound):
		case err != nil:
			list[name] = driver.Running{Unknown: err.Error()}
		default:
			state := j.state(name)
			state.Root = b.Root
			state.HostUsers = b.IDs == 0
			list[name] = state
		}
	}

	return list
}

// state reads the state of a jail's command without starting a process. The command is considered alive in two cases:
//
//   - Its cgroup contains processes. This also works if runc was killed.
//   - Its supervisor is running and has not recorded an exit. This keeps a slow start from being repeated.
func (j jails) state(name string) driver.Running {
	run, runErr := j.Runs.Last(name)
	pids, err := j.cgroups.processes(name + "/" + mainContainer)

	// In the host's PID namespace, the children of a command can outlive it. They do not make the jail alive.
	if run.Exit != nil {
		if pid := readPID(j.dir(name)); pid != 0 && !slices.Contains(pids, strconv.Itoa(pid)) {
			pids = nil
		}
	}

	alive := len(pids) > 0 || (run.Exit == nil && supervises(run.Parent, name))
	if !alive && run.Exit == nil {
		run, runErr = j.Runs.Last(name) // the supervisor may have finished just now
	}

	if err := errors.Join(runErr, err); err != nil {
		return driver.Running{Unknown: err.Error()}
	}

	state := driver.Running{
		Alive:    alive,
		Started:  run.Started,
		Exit:     run.Exit,
		OOMKills: j.cgroups.oomKills(name + "/" + mainContainer),
	}

	if alive {
		state.PID = cmp.Or(readPID(j.dir(name)), run.PID)
		state.Exit = nil
	}

	return state
}

// supervises reports whether the process pid is the supervisor of a jail. It checks the command line, because the PID
// may have been reused.
func supervises(pid int, name string) bool {
	cmdline, _ := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", pid))
	return bytes.Contains(cmdline, []byte("/"+name+"/last\x00"))
}

// readPID returns the PID that runc wrote to a directory, or 0.
func readPID(dir string) int {
	text, _ := os.ReadFile(dir + "/pid")
	pid, _ := strconv.Atoi(string(text))
	return pid
}

var errRootOfAJail = fmt.Errorf("uses this root file system: %w", driver.ErrBusy)

func (j jails) checkRootUnused(root string) error {
	entries, err := os.ReadDir(j.dir(""))
	for _, e := range entries {
		if b, _ := j.load(e.Name()); b.Root == root {
			return fmt.Errorf("jail %s %w", e.Name(), errRootOfAJail)
		}
	}

	return err
}

func (j jails) Create(ctx context.Context, c driver.Config) (err error) {
	defer wrap(&err, "create jail", c.Name)

	_, err = j.load(c.Name)
	if err := checkAbsent(err); err != nil {
		return err
	}

	if err := j.checkSandbox(ctx, c.Sandbox); err != nil {
		return err
	}

	runtime, err := j.prepareHost(ctx, "")
	if err != nil {
		return err
	}

	if err := j.mountRoot(c.Root); err != nil {
		return err
	}

	if err := j.removeDir(c.Name); err != nil {
		return err
	}

	if err := os.Mkdir(j.dir(c.Name), 0o700); err != nil {
		return err
	}

	if err := j.Runs.Clear(c.Name); err != nil {
		return err
	}

	b := newBundle(c)
	b.Runtime = runtime

	b.IDs, err = users(j).prepare(ctx, c)
	if err != nil {
		return err
	}

	for i, f := range c.Files {
		if err := writeFile(users(j), j.file(c.Name, i), b, f); err != nil {
			return fmt.Errorf("file %s: %w", f.Path, err)
		}
	}

	if err := j.renewTmpfs(c.Name, b); err != nil {
		return err
	}

	if c.Resolver == nil {
		return saveState(ctx, j.dir(c.Name)+bundleFile, b)
	}

	if err := j.redirectDNS(ctx, c.Name); err != nil {
		return err
	}

	if err := saveState(ctx, j.dir(c.Name)+bundleFile, b); err != nil {
		return err
	}

	j.local.reread(c.Name)

	return j.local.update(ctx, j.netns(c.Name))
}

// writeFile writes one of a jail's files to the given path on the host, from where it is bind-mounted into the jail.
func writeFile(accounts users, path string, b bundle, f driver.File) error {
	if f.Source != "" {
		return os.Symlink(f.Source, path) // the bind mount follows the symlink
	}

	owner, err := accounts.lookup(b, f.Owner)
	if err != nil {
		return err
	}

	if err := os.WriteFile(path, []byte(f.Content), 0o600); err != nil {
		return err
	}

	if err := os.Chown(path, int(b.IDs)+owner.Uid, int(b.IDs)+owner.Gid); err != nil {
		return err
	}

	return os.Chmod(path, f.Mode)
}

// createNetns creates a network namespace, and keeps it alive with a bind mount at the given path.
func createNetns(path string) error {
	if err := os.WriteFile(path, nil, 0o600); err != nil {
		return err
	}

	return netthread.Run(func(*os.File) error {
		if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
			return err
		}

		return unix.Mount("/proc/thread-self/ns/net", path, "", unix.MS_BIND, "")
	})
}

func (j jails) removeDir(name string) error {
	if _, err := j.load(name); statefile.IsNewer(err) {
		return err
	}

	if err := newMountStaging(j.system, name, "").end(); err != nil {
		return err
	}

	if err := os.RemoveAll(j.dir(name) + bundleFile); err != nil {
		return err
	}

	j.unmountRunc(name, "")
	j.unmountTmpfs(name)

	if err := users(j).release(name); err != nil {
		return err
	}

	return os.RemoveAll(j.dir(name))
}

// unmountRunc removes the mounts that a killed runc left behind for the containers whose names begin with prefix. While
// runc 1.1 starts a process, it briefly mounts its own binary in its state directory.
func (j jails) unmountRunc(name, prefix string) {
	mounts, _ := filepath.Glob(j.dir(name) + "/runc/" + prefix + "*/runc.*") // the pattern is valid

	for _, mount := range mounts {
		_ = unix.Unmount(mount, unix.MNT_DETACH) // if this fails, removing the directory reports an error
	}
}

// kill kills and deletes the runc containers of the named jail, and waits until their processes
// have exited. Only containers whose names begin with prefix are affected. It repeats until none is
// left, because a slow runc may still be creating one.
func (j jails) kill(ctx context.Context, name, prefix string, b bundle) (err error) {
	defer wrap(&err, "wait for", "the processes to exit")

	// Cancel an interrupted start first. Otherwise its container could appear after the jail was found to be empty.
	if err := j.Runs.CancelStart(name); err != nil {
		return err
	}

	return startStopPoll().Until(ctx, func() (bool, error) {
		containers, err := os.ReadDir(j.runtimeDir(name, b))
		if err != nil && !host.IsMissing(err) {
			return false, err
		}

		_ = j.signal(name, mainContainer, readPID(j.dir(name)), unix.SIGKILL) // in case runc lost its state
		j.unmountRunc(name, prefix)

		for _, c := range containers {
			isCrunCache := strings.HasPrefix(c.Name(), ".")
			if isCrunCache || !strings.HasPrefix(c.Name(), prefix) {
				continue
			}

			if err := j.deleteContainer(ctx, name, c.Name(), b); err != nil {
				return false, err
			}
		}

		// Also kill through the cgroups, because runc does not know about a container whose creation was interrupted,
		// or whose state was removed.
		found, err := j.cgroups.kill(name, prefix)

		return !found && !j.state(name).Alive, err
	})
}

// signal sends a signal to a process, or to the process group -pid if pid is negative. It does nothing unless that
// process is in the container's cgroup.
func (j jails) signal(name, container string, pid int, signal unix.Signal) error {
	pids, err := j.cgroups.processes(name + "/" + container)
	if pid == 0 || !slices.Contains(pids, strconv.Itoa(max(pid, -pid))) {
		return err
	}

	if err := unix.Kill(pid, signal); !errors.Is(err, unix.ESRCH) {
		return err
	}

	return nil
}

// writeConfig writes the config.json of a container to dir.
func (j jails) writeConfig(
	ctx context.Context,
	name, container, dir string,
	b bundle,
	c driver.Command,
	terminal bool,
) error {
	p, err := j.confinedProcess(b, c, terminal)
	if err != nil {
		return err
	}

	spec, err := j.runtimeSpec(name, container, b, p)
	if err != nil {
		return err
	}

	return writeForRunc(ctx, dir+"/config.json", spec)
}

func (j jails) Start(ctx context.Context, name string, c driver.Command) error {
	b, err := j.load(name)
	if err != nil {
		return err
	}

	runtime, err := j.prepareHost(ctx, b.Runtime)
	if err != nil {
		return err
	}

	if err := j.kill(ctx, name, mainContainer, b); err != nil {
		return err
	}

	dir := j.dir(name)
	if err := os.RemoveAll(dir + "/pid"); err != nil {
		return err
	}

	if err := j.renewTmpfs(name, b); err != nil {
		return err
	}

	b.Runtime = runtime
	b.StopSignal = stopSignal(c.StopSignal)

	if err := saveState(ctx, dir+bundleFile, b); err != nil {
		return err
	}

	if err := j.writeConfig(ctx, name, mainContainer, dir, b, c, b.Sandbox.TTY); err != nil {
		return err
	}

	release := j.cgroupParent.use()
	defer release()

	// --keep preserves the cgroup, and with it the count of OOM kills.
	argv := j.runtimeArgv(name, b, "run", "--keep", "--pid-file", dir+"/pid", "--bundle", dir, mainContainer)

	switch {
	case b.Sandbox.TTY:
		argv = slices.Concat(j.Console, []string{"--pty", "--"}, argv)
	case b.Sandbox.Stdin:
		argv = slices.Concat(j.Console, []string{"--"}, argv)
	default: // detach, because a waiting runc would use most of an idle jail's memory
		argv = slices.Insert(argv, len(argv)-1, "--detach")
	}

	err = j.Runs.StartRuntime(ctx, name, dir+"/pid", argv, func(ctx context.Context, argv []string) error {
		_, err := j.run.Run(ctx, command.Cmd{Argv: append([]string{"setsid", "-f"}, argv...)})
		return err
	})
	if err != nil {
		return err
	}

	if err := j.waitUntilForked(ctx, name, b); err != nil {
		return err
	}

	return newMountStaging(j.system, name, mainContainer).end()
}

// firstRealTimeSignal is glibc's SIGRTMIN. The kernel's real-time signals begin at 32, but glibc reserves two.
const firstRealTimeSignal = 34

// stopSignal parses a number, or a name such as SIGINT or systemd's SIGRTMIN+3. The default is SIGTERM.
func stopSignal(text string) unix.Signal {
	name := strings.TrimPrefix(strings.ToUpper(text), "SIG")
	if offset, ok := strings.CutPrefix(name, "RTMIN"); ok {
		number, _ := strconv.Atoi(offset)
		return unix.Signal(firstRealTimeSignal + number)
	}

	return cmp.Or(unix.Signal(command.SignalNumber(name)), unix.SIGTERM)
}

// waitUntilForked waits until the jail's init process (catatonit) has forked the actual program, or the command has
// exited. A stop signal that is sent earlier would be lost.
func (j jails) waitUntilForked(ctx context.Context, name string, b bundle) (err error) {
	defer wrap(&err, "wait for", "runc to start the command")

	// runc needs about 100 ms, so longer intervals would add a third to the start of each jail.
	poll := startStopPoll()
	poll.MaxInterval = 10 * time.Millisecond

	return poll.Until(ctx, func() (bool, error) {
		hasPID := readPID(j.dir(name)) != 0
		pids, err := j.cgroups.processes(name + "/" + mainContainer)

		forked := hasPID && (len(pids) > 1 || b.Sandbox.NoInit)
		exited := (len(pids) == 0 || b.Sandbox.HostPID) && !j.state(name).Alive

		return forked || exited, err
	})
}

func (j jails) Stop(ctx context.Context, name string) error {
	b, err := j.load(name)
	if err != nil {
		return err
	}

	return j.signalCommand(ctx, name, int(b.StopSignal))
}

func (j jails) signalCommand(_ context.Context, name string, signal int) error {
	return j.signal(name, mainContainer, readPID(j.dir(name)), unix.Signal(signal))
}

func (j jails) Exec(ctx context.Context, name string, c driver.Command, s command.Streams) (status int, err error) {
	defer wrap(&err, "run", c.Argv[0]+" in jail "+name)

	s.Raw = true // runc allocates the terminal that the command sees
	if c.Apart || !j.state(name).Alive {
		return j.runAlone(ctx, name, c, s)
	}

	b, dir, err := j.prepareExec(name)
	if err != nil {
		return 0, err
	}
	defer os.RemoveAll(dir) //nolint:errcheck // Destroy removes what is left

	p, err := j.confinedProcess(b, c, s.Terminal != nil)
	if err == nil {
		err = writeForRunc(ctx, dir+"/process.json", p)
	}
	if err != nil {
		return 0, err
	}

	// Killing runc would leave the process running, so kill the process and let runc reap it.
	running, stop := context.WithCancelCause(context.WithoutCancel(ctx))
	defer stop(nil)

	if s.Terminal != nil {
		go j.stopIfJailExits(running, name, dir, stop)
	}

	unregister := context.AfterFunc(ctx, func() {
		defer stop(nil)

		if group := readPID(dir); group != 0 && b.Sandbox.NoInit {
			j.killChildrenFirst(context.WithoutCancel(ctx), name, group)
		}

		_ = startStopPoll().Until(running, func() (bool, error) {
			return false, j.signal(name, mainContainer, -readPID(dir), unix.SIGKILL)
		})
	})
	defer unregister()

	argv := j.runtimeArgv(name, b, "exec", "--pid-file", dir+"/pid", "--process", dir+"/process.json", mainContainer)
	status, err = j.run.Attach(running, command.Cmd{Argv: argv}, s)
	if ctx.Err() != nil {
		return status, ctx.Err()
	}

	if err != nil {
		return 0, cmp.Or(context.Cause(running), err)
	}

	return status, nil
}

// stopIfJailExits aborts a starting "runc exec", by calling stop, if the jail's main command exits
// first. It returns once runc has written its PID file to dir.
//
// This prevents a deadlock. While it starts, runc does not reap its child, even if the child has
// died. The jail's init cannot finish exiting while that zombie exists, so the dead jail would be
// reported as alive.
func (j jails) stopIfJailExits(ctx context.Context, name, dir string, stop context.CancelCauseFunc) {
	poll := startStopPoll()
	poll.Timeout = 0 // in a paused or throttled jail, the start may take a long time

	_ = poll.Until(ctx, func() (bool, error) { // ctx ends with the session
		pids, err := j.cgroups.processes(name + "/" + mainContainer)
		hasExited := err == nil && len(pids) == 0

		if readPID(dir) != 0 {
			return true, nil
		}

		if hasExited {
			stop(errJailStopped)
		}

		return hasExited, nil
	})
}

// prepareExec loads the stored description of a jail, and creates a temporary directory for the files that runc needs
// to run one command in the jail. The caller must remove the directory.
func (j jails) prepareExec(name string) (b bundle, dir string, err error) {
	b, err = j.load(name)
	if err != nil {
		return b, "", err
	}

	if !isInstalled(b.Runtime) {
		return b, "", fmt.Errorf("the jail was started by %s, which is no longer installed: restart the jail", b.Runtime)
	}

	dir, err = os.MkdirTemp(j.dir(name), "exec")

	return b, dir, err
}

// runAlone runs a command in a separate container of the jail, so that the command works whether or not the jail's own
// command is running.
func (j jails) runAlone(ctx context.Context, name string, c driver.Command, s command.Streams) (int, error) {
	ctx, end, err := j.sessions.begin(ctx, name)
	if err != nil {
		return 0, err
	}
	defer end()

	b, dir, err := j.prepareExec(name)
	if err != nil {
		return 0, err
	}
	defer os.RemoveAll(dir) //nolint:errcheck // Destroy removes what is left

	container := filepath.Base(dir)

	finish := newMountStaging(j.system, name, container).endOnceStarted(ctx, dir)
	defer finish()

	if err := j.writeConfig(ctx, name, container, dir, b, c, s.Terminal != nil); err != nil {
		return 0, cmp.Or(context.Cause(ctx), err)
	}

	argv := j.runtimeArgv(name, b, "run", "--bundle", dir, "--pid-file", dir+"/pid", container)

	status, err := j.run.Attach(ctx, command.Cmd{Argv: argv}, s)
	if err != nil {
		_ = j.deleteContainer(context.WithoutCancel(ctx), name, container, b) // Destroy tries again

		return 0, cmp.Or(context.Cause(ctx), err)
	}

	return status, nil
}

func (j jails) Destroy(ctx context.Context, name string) (err error) {
	defer wrap(&err, "destroy jail", name)

	b, err := j.load(name)
	if err != nil {
		return err
	}

	lift := j.sessions.bar(name)
	defer lift()

	if err := j.sessions.stop(ctx, name); err != nil {
		return err
	}

	if err := j.kill(ctx, name, "", b); err != nil {
		return err
	}

	for _, file := range b.Files {
		_ = j.removeFileMountPoint(b.Root, file) // a damaged root must not prevent the stop
	}

	// The kernel would remove the veth pair with the namespace, but only some time later.
	if err := detachJail(name); err != nil {
		return err
	}

	defer j.local.reread(name)

	return j.removeDir(name)
}

func (j jails) Forget(ctx context.Context, name string) error {
	return errors.Join(j.removeDir(name), j.RemoveLimits(ctx, name), j.Runs.Forget(name))
}
