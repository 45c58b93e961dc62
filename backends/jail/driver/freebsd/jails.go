package freebsd

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	apijail "github.com/tlspu/keel/api/jail"
	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/driver/supervisor"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/statefile"
	"github.com/tlspu/keel/core/wait"
)

type jails struct{ *system }

// A jailInfo holds the kernel's ID and the root directory of an existing jail.
type jailInfo struct {
	id   int
	root string
}

// listJails returns the active jails of the host by name.
func (s *system) listJails(ctx context.Context) (map[string]jailInfo, error) {
	if err := (pool{s}).checkState(); err != nil {
		return nil, fmt.Errorf("list jails: %w", err)
	}

	out, err := s.query(ctx, jlsCommand()...)
	if err != nil {
		return nil, fmt.Errorf("list jails: %w", err)
	}

	active, _, err := parseJails(out)
	return active, err
}

// jlsCommand returns the command line that lists jails as JSON. It asks only for parameters that a jail cannot change.
// For example, root in a jail could put a control character in the host name, which would make the JSON invalid for all
// jails.
func jlsCommand(options ...string) []string {
	return slices.Concat([]string{jlsPath, "--libxo", "json"}, options, []string{"jid", "name", "path", "dying"})
}

// parseJails parses the JSON output of jls, in which the ID of a jail may be a number or a string. For dying jails,
// which were removed but still exist in the kernel, it returns only the roots, because a new jail may have the same
// name.
func parseJails(out string) (active map[string]jailInfo, dying []string, err error) {
	var list struct {
		Information *struct {
			Jail []struct {
				JID   json.Number
				Name  string
				Path  string
				Dying any // "true" or true
			}
		} `json:"jail-information"`
	}

	if strings.TrimSpace(out) == "" {
		return map[string]jailInfo{}, nil, nil // no jails
	}

	if err := json.Unmarshal([]byte(out), &list); err != nil {
		return nil, nil, fmt.Errorf("list jails: read the JSON of jls: %w", err)
	}

	if list.Information == nil {
		return nil, nil, fmt.Errorf("list jails: the JSON of jls has no jail-information")
	}

	active = map[string]jailInfo{}
	for _, c := range list.Information.Jail {
		id, err := strconv.Atoi(c.JID.String())
		if err != nil || id < 1 || c.Name == "" { // pkill would treat the ID 0 as all jails
			return nil, nil, fmt.Errorf("list jails: jls prints a jail with the ID %q and the name %q", c.JID, c.Name)
		}

		if fmt.Sprint(c.Dying) != "true" {
			active[c.Name] = jailInfo{id, c.Path}
		} else {
			dying = append(dying, c.Path)
		}
	}

	return active, dying, nil
}

// find returns the active jail with the given name, or ErrNotFound.
func (j jails) find(ctx context.Context, name string) (jailInfo, error) {
	there, err := j.listJails(ctx)
	if err != nil {
		return jailInfo{}, err
	}

	c, ok := there[name]
	if !ok {
		return jailInfo{}, driver.ErrNotFound
	}

	return c, nil
}

// A process is one line of ps.
type process struct {
	jail   int // the ID of its jail, or 0 on the host
	zombie bool
	parent int
}

func (j jails) processes(ctx context.Context) (map[int]process, error) {
	out, err := j.query(ctx, psPath, "-ax", "-o", "pid=", "-o", "jid=", "-o", "state=", "-o", "ppid=")
	if err != nil {
		return nil, fmt.Errorf("list processes: %w", err)
	}

	return parseProcesses(out)
}

func parseProcesses(out string) (map[int]process, error) {
	all := map[int]process{}
	for line := range strings.Lines(out) {
		f := strings.Fields(line)
		if len(f) == 0 {
			continue
		}
		if len(f) < 3 {
			return nil, fmt.Errorf("list processes: ps prints %q, not ID, jail and state", line)
		}

		pid, err := strconv.Atoi(f[0])
		if err != nil {
			return nil, fmt.Errorf("list processes: ps prints %q: %w", line, err)
		}

		id, err := strconv.Atoi(f[1])
		if err != nil {
			return nil, fmt.Errorf("list processes: ps prints %q: %w", line, err)
		}

		parent, _ := strconv.Atoi(f[len(f)-1])
		all[pid] = process{jail: id, zombie: f[2][0] == 'Z', parent: parent}
	}

	return all, nil
}

// exitRecordTimeout limits how long List waits for the exit status of a command to be recorded.
const exitRecordTimeout = 5 * time.Second

// List waits while any command is entering its jail, or has exited but has no recorded exit status yet. Without that
// wait, a command that succeeded would look as if it had failed.
func (j jails) List(ctx context.Context) (map[string]driver.Running, error) {
	there, err := j.listJails(ctx)
	if err != nil {
		return nil, err
	}

	var list map[string]driver.Running
	poll := wait.Poll{Interval: exitRecordTimeout / 500, Timeout: exitRecordTimeout}

	err = poll.Until(ctx, func() (settled bool, err error) {
		var changing bool
		list, changing, err = j.running(ctx, there, false)

		return !changing, err
	})

	if errors.Is(err, wait.ErrTimeout) {
		list, _, err = j.running(ctx, there, true)
	}

	if err != nil {
		return nil, err
	}

	j.markNewer(list)

	return list, nil
}

// markNewer sets Unknown for each jail whose command was started by a later release of Keel, in a format that this
// release cannot read.
func (j jails) markNewer(list map[string]driver.Running) {
	for name, running := range list {
		if _, err := readProcessSpec(j.jailDir(name) + commandFile); statefile.IsNewer(err) {
			running.Unknown = err.Error()
			list[name] = running
		}
	}
}

// running returns the state of the main command of each given jail. changing is true if the caller
// should ask again, because some command is not running in its jail but has no exit status yet.
//
// Set last on the final attempt. Later calls then no longer wait for those exit statuses.
func (j jails) running(
	ctx context.Context,
	there map[string]jailInfo,
	last bool,
) (list map[string]driver.Running, changing bool, err error) {
	processes, err := j.processes(ctx)
	if err != nil {
		return nil, false, err
	}

	runs, err := j.Runs.List()
	if err != nil {
		return nil, false, fmt.Errorf("list commands: %w", err)
	}

	list = make(map[string]driver.Running, len(there))
	for name, c := range there {
		r := runs[name]
		p := processes[runs[name].PID]
		running := driver.Running{Root: c.root, Started: j.began(name, r), Exit: r.Exit}

		switch {
		case r.Err != nil:
			running.Unknown = r.Err.Error()
		case r.Exit != nil || r.PID == 0:
		case p.jail == c.id && !p.zombie:
			running.Alive = true
			running.PID = r.PID
		default:
			if last {
				j.lost.Store(name, r.PID)
			}

			lost, _ := j.lost.Load(name)
			changing = changing || lost != r.PID

			// Report a command that is slow to enter its jail as alive, so that it is not started a second time.
			if r.Parent != 0 && p.parent == r.Parent && !p.zombie {
				running.Alive = true
				running.Starting = true
				running.PID = r.PID
			}
		}

		list[name] = running
	}

	return list, changing, nil
}

// began returns the time at which a command entered its jail. If the command has not entered the jail yet, began
// returns the time at which its process was started.
func (j jails) began(name string, run supervisor.Run) time.Time {
	if run.Started.IsZero() {
		return run.Started
	}

	info, err := os.Stat(j.jailDir(name) + commandFile)
	if err != nil || info.ModTime().Before(run.Started) {
		return run.Started
	}

	return info.ModTime()
}

func (j jails) Create(ctx context.Context, c driver.Config) error {
	if err := j.create(ctx, c); err != nil {
		return fmt.Errorf("create jail %s: %w", c.Name, err)
	}
	return nil
}

func (j jails) create(ctx context.Context, c driver.Config) error {
	there, err := j.listJails(ctx)
	if err != nil {
		return err
	}

	if _, ok := there[c.Name]; ok {
		return driver.ErrExists
	}

	if err := checkSandbox(c.Sandbox); err != nil {
		return err
	}

	parameters := map[string]string{"devfs_ruleset": apijail.DefaultDevfsRuleset}
	maps.Copy(parameters, c.Parameters)

	if err := j.checkDevfs(ctx, parameters["devfs_ruleset"]); err != nil {
		return err
	}

	if err := j.prepareRoot(ctx, c); err != nil {
		return err
	}

	// A dying jail of the same name still holds its end of the old link, which would be mistaken for the new jail's
	// link.
	if err := (network(j)).detachJail(ctx, c.Name); err != nil {
		return err
	}

	if err := j.Runs.Clear(c.Name); err != nil {
		return err
	}

	argv := []string{
		jailPath, "-c", "name=" + c.Name, "host.hostname=" + c.Hostname, "path=" + c.Root, "vnet",
		"mount.devfs", "persist",
	}
	for _, name := range slices.Sorted(maps.Keys(parameters)) {
		argv = append(argv, name+"="+parameters[name])
	}

	_, err = j.do(ctx, argv...)
	return classify(err, driver.ErrExists, "already exists")
}

// checkDevfs returns an error unless a devfs ruleset, or one that it includes, hides the host's devices. The kernel
// treats a ruleset that was never loaded as empty, which would give the jail all disks of the host.
func (j jails) checkDevfs(ctx context.Context, ruleset string) error {
	seen := map[string]bool{}
	for todo := []string{ruleset}; len(todo) > 0; todo = todo[1:] {
		out, err := j.query(ctx, devfsPath, "rule", "-s", todo[0], "show")
		if err != nil {
			return err
		}

		for line := range strings.Lines(out) {
			f := strings.Fields(line)
			switch {
			case len(f) == 2 && f[1] == "hide":
				return nil
			case len(f) == 3 && f[1] == "include" && !seen[f[2]]:
				seen[f[2]] = true
				todo = append(todo, f[2])
			}
		}
	}

	return fmt.Errorf(
		"devfs ruleset %s is empty or does not hide the host's devices: run sysrc devfs_load_rulesets=YES && service devfs restart",
		ruleset)
}

// prepareRoot mounts a jail's root file system, and inside it the tmpfs file systems and single
// files that c declares. It also creates the mount points that jail(8) needs, such as /dev.
func (j jails) prepareRoot(ctx context.Context, c driver.Config) error {
	if err := j.mountDataset(ctx, c.Root); err != nil {
		return err
	}

	if err := j.hideParent(c.Root); err != nil {
		return err
	}

	if err := j.unmountRuntime(ctx, c.Root); err != nil {
		return err
	}

	if err := mounts(j).verifyAll(ctx, c.Root); err != nil {
		return err
	}

	mountPoints := []string{"/dev"}
	if c.Parameters["mount.procfs"] == "true" {
		mountPoints = append(mountPoints, "/proc")
	}

	for _, dir := range mountPoints {
		if err := j.makeMountPoint(c.Root, dir); err != nil {
			return err
		}
	}

	for _, tmpfs := range c.Sandbox.Tmpfs {
		if err := mounts(j).mountTmpfs(ctx, c.Root, tmpfs); err != nil {
			return fmt.Errorf("tmpfs %s: %w", tmpfs.MountPath, err)
		}
	}

	for i, f := range c.Files {
		err := mounts(j).mountFile(ctx, fmt.Sprintf("%s/file-%d", j.jailDir(c.Name), i), c.Root, f)
		if err != nil {
			return fmt.Errorf("file %s: %w", f.Path, err)
		}
	}

	return nil
}

// makeMountPoint creates a directory on which jail(8) mounts something. It rejects a symlink, which
// jail(8) would follow on the host.
func (j jails) makeMountPoint(root, dir string) error {
	return j.inRoot(root, func(tree *host.Tree) error {
		if links := tree.Symlinks(dir); len(links) > 0 {
			return fmt.Errorf("%s%s is a symlink in the image: replace the symlink with a directory", root, links[0])
		}

		_, err := tree.Mkdir(dir, 0o755)
		return err
	})
}

// Destroy kills the processes of a jail and removes the jail. It waits until the processes have
// exited, because they keep the jail's root file system busy until then.
func (j jails) Destroy(ctx context.Context, name string) error {
	if err := j.destroy(ctx, name); err != nil {
		return fmt.Errorf("destroy jail %s: %w", name, err)
	}
	return nil
}

func (j jails) destroy(ctx context.Context, name string) error {
	c, err := j.find(ctx, name)
	if err != nil {
		return err
	}

	if err := j.killCommand(ctx, name); err != nil {
		return err
	}

	// Unlike -r, -R does not read /etc/jail.conf, which may be invalid.
	if _, err := j.do(ctx, jailPath, "-R", name); err != nil {
		return classify(err, driver.ErrNotFound, "not found")
	}

	err = j.waitFor(ctx, "its processes have not exited", func() (bool, error) { return j.empty(ctx, c) })
	if err != nil {
		return err
	}

	if err := j.unmountRuntime(ctx, c.root); err != nil {
		return err
	}

	return os.RemoveAll(j.jailDir(name))
}

// empty reports whether a jail has no processes. A zombie counts as a process, because it still uses the root.
func (j jails) empty(ctx context.Context, c jailInfo) (bool, error) {
	all, err := j.processes(ctx)
	for _, p := range all {
		if p.jail == c.id {
			return false, nil
		}
	}

	return true, err
}
