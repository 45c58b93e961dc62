package machine

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"
)

// newCgroup creates a cgroup in the unified hierarchy.
func newCgroup() (string, error) {
	mounts, err := os.ReadFile("/proc/self/mounts")
	if err != nil {
		return "", err
	}

	var top string
	for line := range strings.Lines(string(mounts)) {
		if fields := strings.Fields(line); fields[2] == "cgroup2" {
			top = fields[1]
			break
		}
	}

	if top == "" {
		return "", errors.New("no cgroup2 is mounted: mount -t cgroup2 none /sys/fs/cgroup")
	}

	return newCgroupIn(top)
}

// newV1Cgroups creates a child of this process's cgroup in every cgroup v1 hierarchy.
func newV1Cgroups() (dirs []string, err error) {
	own, err := os.ReadFile("/proc/self/cgroup")
	if err != nil {
		return nil, err
	}

	for line := range strings.Lines(string(own)) {
		fields := strings.SplitN(strings.TrimSpace(line), ":", 3)
		hierarchy := strings.TrimPrefix(fields[1], "name=")
		if hierarchy == "" {
			continue
		}

		parent := filepath.Join("/sys/fs/cgroup", hierarchy, fields[2])
		dir, err := newCgroupIn(parent)
		if err != nil {
			return nil, err
		}

		dirs = append(dirs, dir)

		// As on a real host: runc passes it as the root of a user namespace.
		if err := os.Chmod(dir, 0o755); err != nil {
			return nil, err
		}

		for _, name := range []string{"cpuset.cpus", "cpuset.mems"} { // an empty cpuset accepts no processes
			value, err := os.ReadFile(filepath.Join(parent, name))
			if err != nil {
				continue
			}

			if err := os.WriteFile(filepath.Join(dir, name), value, 0); err != nil {
				return nil, err
			}
		}
	}

	return dirs, nil
}

// newCgroupIn creates a cgroup below top, and removes those left there by killed tests.
func newCgroupIn(top string) (string, error) {
	const prefix = "keel-test-"
	old, err := filepath.Glob(filepath.Join(top, prefix+"*"))
	if err != nil {
		return "", err
	}

	for _, dir := range old {
		pid, _, _ := strings.Cut(strings.TrimPrefix(filepath.Base(dir), prefix), "-")
		if _, err := os.Stat("/proc/" + pid); os.IsNotExist(err) {
			removeCgroup(dir)
		}
	}

	return os.MkdirTemp(top, fmt.Sprintf("%s%d-", prefix, os.Getpid()))
}

// thawCgroup thaws a cgroup v1 tree, because a frozen process does not die. Keel freezes a jail for a snapshot, and
// runc briefly freezes a container while it creates it.
func thawCgroup(dir string) {
	_ = filepath.WalkDir(dir, func(name string, d os.DirEntry, err error) error {
		if err == nil && d.Name() == "freezer.state" {
			_ = os.WriteFile(name, []byte("THAWED"), 0) // the cgroup may be gone
		}

		return nil
	})
}

// removeCgroup removes a cgroup tree. It retries while processes are exiting, then leaves
// the rest to newCgroup.
func removeCgroup(dir string) {
	deadline := time.After(5 * time.Second)

	tick := time.NewTicker(10 * time.Millisecond)
	defer tick.Stop()

	for {
		var dirs []string
		_ = filepath.WalkDir(dir, func(name string, d os.DirEntry, err error) error {
			if err == nil && d.IsDir() {
				dirs = append(dirs, name)
			}
			return nil
		})

		for i := len(dirs) - 1; i >= 0; i-- {
			_ = os.Remove(dirs[i])
		}

		if len(dirs) == 0 {
			return
		}

		select {
		case <-deadline:
			return
		case <-tick.C:
		}
	}
}
