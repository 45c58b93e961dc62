package linux

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/backends/jail/storage/confined"
	"github.com/tlspu/keel/core/command"
)

type meter struct{ *system }

func (m meter) Processes(_ context.Context, names []string) (map[string]driver.Usage, error) {
	if !m.cgroups.has("memory") {
		return nil, fmt.Errorf("measuring jails is %w: enable the memory cgroup controller", driver.ErrUnsupported)
	}

	all := make(map[string]driver.Usage, len(names))
	for _, name := range names {
		cpu, cpuErr := m.cgroups.cpuTime(name)
		memory, memoryErr := m.cgroups.workingSet(name)

		if err := errors.Join(cpuErr, memoryErr); err != nil {
			return nil, fmt.Errorf("measure jail %s: %w", name, err)
		}

		all[name] = driver.Usage{CPUTime: cpu, Memory: memory}
	}

	return all, nil
}

func (c cgroups) cpuTime(group string) (time.Duration, error) {
	path := c.file(group, "cpuacct.usage", "cpu.stat")
	if !c.v2 {
		nanoseconds, err := readCounter(path, "")
		return time.Duration(nanoseconds), err
	}

	microseconds, err := readCounter(path, "usage_usec")

	return time.Duration(microseconds) * time.Microsecond, err
}

// workingSet returns the memory usage of a cgroup in bytes, without the inactive page cache that the kernel would
// reclaim first. The kubelet and docker stats measure memory in the same way.
func (c cgroups) workingSet(group string) (int64, error) {
	inactiveKey := "total_inactive_file"
	if c.v2 {
		inactiveKey = "inactive_file"
	}

	total, totalErr := readCounter(c.file(group, "memory.usage_in_bytes", "memory.current"), "")
	inactive, inactiveErr := readCounter(c.file(group, "memory.stat", "memory.stat"), inactiveKey)

	return max(0, total-inactive), errors.Join(totalErr, inactiveErr)
}

// readCounter returns the number that follows key in a control file, or the first number if key is empty. It returns 0
// if the cgroup no longer exists.
func readCounter(path, key string) (int64, error) {
	words, err := readFields(path)
	if len(words) == 0 {
		return 0, err
	}

	at := slices.Index(words, key) + 1
	if key != "" && (at == 0 || at == len(words)) {
		return 0, fmt.Errorf("%s lacks %s", path, key)
	}

	return strconv.ParseInt(words[at], 10, 64)
}

// diskTimeout limits how long du may take to measure the root and the volumes of a jail.
const diskTimeout = 10 * time.Minute

// Disk returns the disk usage of datasets in bytes. It runs du, because du is safe in a tree that a jail is changing,
// and because the memory for the walk is then not allocated in the agent.
func (m meter) Disk(ctx context.Context, names []string) (map[string]int64, error) {
	argv := confined.Limited("du", "-skx", "--")
	byDir := map[string]string{}

	for _, name := range names {
		dir := datasets(m).dir(name) + "/upper"
		if !datasets(m).mayBeClone(name) {
			adopted, _ := directories(m).of(name) // after an error, the dataset is omitted
			dir = cmp.Or(adopted, datasets(m).Path(name))
		}

		if _, err := os.Lstat(dir); err == nil && byDir[dir] == "" {
			byDir[dir] = name
			argv = append(argv, dir)
		}
	}

	if len(byDir) == 0 {
		return nil, nil
	}

	// du exits with an error if a file is removed during the walk, but still prints the sum.
	out, err := m.run.Run(ctx, command.Cmd{Argv: argv, Query: true, Timeout: diskTimeout})
	if err != nil && !errors.As(err, new(*command.ExitError)) {
		return nil, fmt.Errorf("measure disk usage: %w", err)
	}

	used := map[string]int64{}
	for line := range strings.Lines(string(out)) {
		size, dir, _ := strings.Cut(strings.TrimSuffix(line, "\n"), "\t")
		if kibibytes, err := strconv.ParseInt(size, 10, 64); err == nil {
			used[byDir[dir]] = kibibytes << 10
		}
	}

	if len(used) == 0 {
		return nil, err
	}

	return used, nil
}
