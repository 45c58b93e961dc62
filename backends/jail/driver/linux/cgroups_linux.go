package linux

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/wait"
)

const (
	cgroupMount = "/sys/fs/cgroup"
	// cgroupParent contains one cgroup per jail, which holds the jail's limits. runc creates the containers' cgroups
	// below the jail's cgroup, so that exec sessions count against the same limits.
	cgroupParent = "/keel-jails"
	cpuPeriod    = 100_000 // microseconds; the kernel's default
)

// cgroups accesses the cpu, memory and pids controllers of cgroup v1 or v2.
type cgroups struct {
	v2          bool
	controllers []string // which of these three controllers the host has
}

func detectCgroups() cgroups {
	c := cgroups{v2: hasType(cgroupMount, unix.CGROUP2_SUPER_MAGIC)}
	available, _ := os.ReadFile(cgroupMount + "/cgroup.controllers")

	for _, name := range []string{"cpu", "memory", "pids"} {
		inV2 := slices.Contains(strings.Fields(string(available)), name)
		inV1 := hasType(cgroupMount+"/"+name, unix.CGROUP_SUPER_MAGIC)

		if inV2 || inV1 {
			c.controllers = append(c.controllers, name)
		}
	}

	return c
}

func (c cgroups) has(controller string) bool { return slices.Contains(c.controllers, controller) }

// socketMemory returns the value of driver.Driver.SocketMemory. Only cgroup v2 charges sockets. By default, the kernel
// gives all TCP sockets together less than a tenth of the memory. See tcp_mem in tcp(7).
func (c cgroups) socketMemory() int64 {
	const mebibyte = 1 << 20

	var info unix.Sysinfo_t
	if !c.v2 || unix.Sysinfo(&info) != nil {
		return 0
	}

	total := int64(info.Totalram) * int64(info.Unit)

	return total / 10 / mebibyte * mebibyte
}

// unenforced returns an explanation for each limit that cannot be enforced because its controller is missing.
func (c cgroups) unenforced() driver.UnenforcedLimits {
	explain := func(controller, hint string) string {
		if c.has(controller) {
			return ""
		}

		return fmt.Sprintf("the %s limit is not enforced: enable the %[1]s cgroup controller%s, and reboot", controller, hint)
	}

	return driver.UnenforcedLimits{
		CPU:    explain("cpu", ""),
		Memory: explain("memory", " (on a Raspberry Pi, with cgroup_enable=memory in cmdline.txt)"),
		PIDs:   explain("pids", ""),
	}
}

// check returns an error if cgroups cannot be created for jails. The driver needs them to find a jail's processes.
func (c cgroups) check() error {
	if !c.v2 && !c.has("pids") {
		return errors.New(cgroupMount + " has neither cgroup v2 nor the pids controller: mount cgroup2 there, and restart the agent")
	}

	top := filepath.Dir(c.dir("pids", ""))

	if err := unix.Access(top, unix.W_OK); err != nil {
		return fmt.Errorf("cannot create cgroups in %s: %w: run mount -o remount,bind,rw %[1]s, or in a container, enable nesting",
			top, err)
	}

	return nil
}

func (c cgroups) dir(controller, group string) string {
	if c.v2 {
		controller = ""
	}
	return filepath.Join(cgroupMount, controller, cgroupParent, group)
}

// file returns the path of a cgroup's control file, given the file's names in cgroup v1 and v2. The v1 name must begin
// with the controller, as in "memory.stat".
func (c cgroups) file(group, v1, v2 string) string {
	controller, _, _ := strings.Cut(v1, ".")
	if c.v2 {
		return c.dir(controller, group) + "/" + v2
	}

	return c.dir(controller, group) + "/" + v1
}

// readFields returns the words of a control file, or none if its cgroup is gone.
func readFields(path string) ([]string, error) {
	data, err := os.ReadFile(path)
	if host.IsMissing(err) || errors.Is(err, unix.ENODEV) {
		return nil, nil
	}

	return strings.Fields(string(data)), err
}

// processes returns the PIDs in one cgroup.
func (c cgroups) processes(group string) ([]string, error) {
	return readFields(c.dir("pids", group) + "/cgroup.procs")
}

// kill sends SIGKILL to the processes of the named jail, and reports whether it found any. A jail
// can consist of several runc containers, and only those whose names begin with prefix are
// affected.
func (c cgroups) kill(name, prefix string) (found bool, err error) {
	entries, err := os.ReadDir(c.dir("pids", name))
	if err != nil && !host.IsMissing(err) {
		return false, err
	}

	for _, entry := range entries {
		if !entry.IsDir() || !strings.HasPrefix(entry.Name(), prefix) {
			continue
		}

		pids, err := c.processes(name + "/" + entry.Name())
		if err != nil {
			return false, err
		}

		for _, text := range pids {
			found = true

			// A process in another PID namespace is listed as 0, and kill(0) would kill our own process group.
			if pid, _ := strconv.Atoi(text); pid > 0 {
				_ = unix.Kill(pid, unix.SIGKILL) // it may have exited
			}
		}
	}

	return found, nil
}

func (c cgroups) oomKills(group string) (n int) {
	words, _ := readFields(c.file(group, "memory.oom_control", "memory.events"))
	if i := slices.Index(words, "oom_kill"); i >= 0 && i+1 < len(words) {
		n, _ = strconv.Atoi(words[i+1])
	}

	return n
}

// A limitFile maps one field of driver.Limits to the cgroup control file that enforces it.
type limitFile struct {
	path  string
	value *int64
	scale int64
}

func (c cgroups) limitFiles(group string, l *driver.Limits) []limitFile {
	all := map[string]limitFile{
		"cpu":    {c.file(group, "cpu.cfs_quota_us", "cpu.max"), &l.CPU, cpuPeriod / 100},
		"memory": {c.file(group, "memory.limit_in_bytes", "memory.max"), &l.Memory, 1},
		"pids":   {c.file(group, "pids.max", "pids.max"), &l.PIDs, 1},
	}

	var available []limitFile
	for _, controller := range c.controllers {
		available = append(available, all[controller])
	}

	return available
}

// limits returns the limits of a cgroup. They are all zero if the cgroup does not exist.
func (c cgroups) limits(group string) (l driver.Limits, err error) {
	for _, f := range c.limitFiles(group, &l) {
		words, err := readFields(f.path)
		if err != nil {
			return l, err
		}

		// An unset limit reads as "max", as -1, or as a number close to the largest integer.
		if n, _ := strconv.ParseInt(append(words, "")[0], 10, 64); n > 0 && n < 1<<62 {
			*f.value = n / f.scale
		}
	}

	return l, nil
}

func (c cgroups) setLimits(group string, l driver.Limits) error {
	for _, f := range c.limitFiles(group, &l) {
		text := strconv.FormatInt(cmp.Or(*f.value*f.scale, -1), 10)
		if text == "-1" && strings.HasSuffix(f.path, ".max") {
			text = "max"
		}

		if err := os.WriteFile(f.path, []byte(text), 0); err != nil {
			return err
		}
	}

	return nil
}

// setContainerLimits writes the resource limits l to each child cgroup of the named jail. There is
// one such cgroup for each of the jail's runc containers.
func (c cgroups) setContainerLimits(name string, l driver.Limits) error {
	entries, err := os.ReadDir(c.dir("pids", name))
	if err != nil {
		return err
	}

	for _, entry := range entries {
		if !entry.IsDir() {
			continue
		}

		err := c.setLimits(name+"/"+entry.Name(), l)
		hasExited := host.IsMissing(err) || errors.Is(err, unix.ENODEV)

		if err != nil && !hasExited {
			return err
		}
	}

	return nil
}

func (j jails) Limits(context.Context) (map[string]driver.Limits, error) {
	entries, err := os.ReadDir(j.cgroups.dir("pids", ""))
	if err != nil && !host.IsMissing(err) {
		return nil, err
	}

	entries = slices.DeleteFunc(entries, func(e os.DirEntry) bool { return !e.IsDir() })

	return j.cgroups.listLimits(namesOf(entries))
}

// listLimits returns the limits of the named jails. It omits jails without limits.
func (c cgroups) listLimits(names []string) (map[string]driver.Limits, error) {
	list := map[string]driver.Limits{}
	for _, name := range names {
		l, err := c.limits(name)
		if err != nil {
			return nil, err
		}

		if l != (driver.Limits{}) {
			list[name] = l
		}
	}

	return list, nil
}

func (j jails) SetLimits(_ context.Context, name string, l driver.Limits) (err error) {
	defer wrap(&err, "set limits of jail", name)

	c := j.cgroups

	if _, err := j.load(name); err != nil {
		return err
	}

	if len(c.controllers) == 0 {
		return nil
	}

	release := j.cgroupParent.use()
	defer release()

	for _, controller := range c.controllers {
		if err := os.MkdirAll(c.dir(controller, name), 0o755); err != nil {
			return err
		}
	}

	if c.v2 {
		for _, dir := range []string{cgroupMount, cgroupMount + cgroupParent} {
			err := os.WriteFile(dir+"/cgroup.subtree_control", []byte("+"+strings.Join(c.controllers, " +")), 0)
			if err != nil {
				return err
			}
		}
	}

	// Swapping would let a jail exceed its memory limit. A kernel without swap has no such file.
	_ = os.WriteFile(c.file(name, "memory.swappiness", "memory.swap.max"), []byte("0"), 0)

	// The order matters for two reasons. First, cgroup v1 rejects a child with a higher CPU limit than its parent, so
	// the containers' CPU limits are lifted before the jail's limit changes, and set again afterwards. Second, only the
	// jail's limits are checked for drift. The containers' other limits are therefore set first, so that an interrupted
	// update is noticed and repeated.
	withoutCPU := l
	withoutCPU.CPU = 0

	if err := c.setContainerLimits(name, withoutCPU); err != nil {
		return err
	}

	if err := c.setLimits(name, l); err != nil {
		return err
	}

	return c.setContainerLimits(name, l)
}

// RemoveLimits removes the jail's cgroups, including those that runc created in other v1 hierarchies. If the jail is
// running, it only clears the limits.
func (j jails) RemoveLimits(ctx context.Context, name string) error {
	if _, err := j.load(name); err == nil {
		if err := j.SetLimits(ctx, name, driver.Limits{}); err != nil || j.state(name).Alive {
			return err
		}
	}

	// A killed process keeps its cgroups busy for a moment.
	poll := wait.Poll{Interval: 10 * time.Millisecond, Timeout: 2 * time.Second}

	var err error
	_ = poll.Until(ctx, func() (bool, error) { // err explains more than the timeout would
		err = j.removeCgroups(name)
		return !errors.Is(err, unix.EBUSY), nil
	})

	return err
}

// removeCgroups removes the cgroups of a jail in all hierarchies.
func (j jails) removeCgroups(name string) error {
	dirs, err := filepath.Glob(j.cgroups.dir("*", name))
	for _, dir := range dirs {
		err = errors.Join(err, removeCgroup(dir))
		j.cgroupParent.removeIfEmpty(filepath.Dir(dir))
	}

	return err
}

// A parentGuard protects the cgroup directory that contains the cgroups of all jails. Deleting the last jail must not
// remove that directory while the cgroup of a new jail is being created in it.
type parentGuard struct {
	mu    sync.Mutex
	users int
}

func (g *parentGuard) use() (release func()) {
	g.mu.Lock()
	defer g.mu.Unlock()

	g.users++

	return func() {
		g.mu.Lock()
		defer g.mu.Unlock()

		g.users--
	}
}

// removeIfEmpty removes dir, the parent cgroup of all jails, if it contains no jail's cgroup and
// none is being created in it.
func (g *parentGuard) removeIfEmpty(dir string) {
	g.mu.Lock()
	defer g.mu.Unlock()

	if g.users == 0 {
		_ = unix.Rmdir(dir)
	}
}

func removeCgroup(dir string) error {
	entries, _ := os.ReadDir(dir)
	for _, e := range entries {
		if e.IsDir() {
			_ = removeCgroup(dir + "/" + e.Name()) // the parent's removal reports a failure
		}
	}

	if err := os.Remove(dir); !host.IsMissing(err) {
		return err
	}

	return nil
}
