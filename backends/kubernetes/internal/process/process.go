// Package process finds the programs that run on a host by reading the host's /proc. Find returns a Process for each,
// from which the node agent learns, for example, the kubelet's flags and when the kubelet last started.
package process

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// A Process is a program, such as the kubelet, that runs directly on the host and not in a container.
type Process struct {
	Name string
	Args []string
	// Dir is the process's directory in /proc. The path begins with the root that was passed to Find.
	Dir string
}

// Find returns a host's processes that have one of the given names. It skips processes with a different root directory,
// such as those in containers. The given root directory must include the host's /proc.
func Find(root string, names ...string) (found []Process, err error) {
	hostRoot, err := os.Stat(root)
	if err != nil {
		return nil, err
	}

	dirs, err := filepath.Glob(filepath.Join(root, "proc", "[0-9]*"))
	if err != nil {
		return nil, err
	}

	for _, dir := range dirs {
		comm, _ := os.ReadFile(dir + "/comm") // the process may be gone

		name := strings.TrimSpace(string(comm))
		if !slices.Contains(names, name) {
			continue
		}

		ownRoot, rootErr := os.Stat(dir + "/root")
		args, argsErr := os.ReadFile(dir + "/cmdline")

		if rootErr == nil && argsErr == nil && os.SameFile(hostRoot, ownRoot) {
			found = append(found, Process{Name: name, Args: strings.Split(string(args), "\x00"), Dir: dir})
		}
	}

	return found, nil
}

// Flag returns the value of the command-line flag --name. If the flag is repeated, the last value wins.
func (p Process) Flag(name string) (value string, found bool) {
	for i, arg := range p.Args {
		rest, ok := strings.CutPrefix(arg, "--"+name+"=")
		if ok {
			value = rest
			found = true
		} else if arg == "--"+name && i+1 < len(p.Args) {
			value = p.Args[i+1]
			found = true
		}
	}

	return value, found
}

// Started returns the start time of the process in clock ticks since boot, or "" if the process has exited.
func (p Process) Started() string {
	const startTimeField = 19 // index among the fields after the command name; see proc_pid_stat(5)

	stat, _ := os.ReadFile(p.Dir + "/stat")
	_, afterName, _ := strings.Cut(string(stat), ") ")

	if fields := strings.Fields(afterName); len(fields) > startTimeField {
		return fields[startTimeField]
	}

	return ""
}

// StartTime returns the wall-clock time at which the process started. The result may be slightly later than the true
// time, but is never earlier.
func (p Process) StartTime(now func() time.Time) (time.Time, error) {
	const tick = 10 * time.Millisecond // USER_HZ is 100 on every platform that Go supports

	uptime, err := os.ReadFile(filepath.Join(p.Dir, "../uptime"))
	if err != nil {
		return time.Time{}, err
	}

	var ticks int64
	var seconds float64

	if _, err := fmt.Sscanf(p.Started()+"/"+string(uptime), "%d/%f", &ticks, &seconds); err != nil {
		return time.Time{}, fmt.Errorf("read the start time of %s: %w", p.Name, err)
	}

	age := time.Duration(seconds*float64(time.Second)) - time.Duration(ticks+1)*tick

	return now().Add(-age), nil
}

// Unit returns the systemd service to which the process belongs, or "".
func (p Process) Unit() string {
	cgroups, _ := os.ReadFile(p.Dir + "/cgroup")

	for line := range strings.Lines(string(cgroups)) {
		if name := filepath.Base(strings.TrimSpace(line)); strings.HasSuffix(name, ".service") {
			return name
		}
	}

	return ""
}

// Boot returns an ID for the current boot of the host with the given root directory, or "" if it is unknown. The ID
// combines the kernel's boot ID with the start time of init, because a node that is itself a container can reboot while
// the kernel keeps running.
func Boot(root string) string {
	kernel, _ := os.ReadFile(filepath.Join(root, "proc/sys/kernel/random/boot_id"))
	started := Process{Dir: filepath.Join(root, "proc/1")}.Started()

	if len(kernel) == 0 || started == "" {
		return ""
	}

	return strings.TrimSpace(string(kernel)) + "/" + started
}
