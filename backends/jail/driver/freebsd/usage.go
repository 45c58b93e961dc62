package freebsd

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/tlspu/keel/backends/jail/driver"
)

type meter struct{ *system }

func (m meter) Processes(ctx context.Context, names []string) (map[string]driver.Usage, error) {
	existing, err := m.listJails(ctx)
	if err != nil {
		return nil, err
	}

	all := make(map[string]driver.Usage, len(names))
	for _, name := range names {
		if _, exists := existing[name]; !exists {
			all[name] = driver.Usage{Cores: new(0.0)}
			continue
		}

		out, err := jails(m).rctl(ctx, m.query, "-u", "jail:"+name)
		if err == nil {
			all[name], err = parseUsage(out)
		}

		if err != nil {
			return nil, fmt.Errorf("measure jail %s: %w", name, err)
		}
	}

	return all, nil
}

// parseUsage parses the output of rctl -u, which has lines such as cputime=12. It takes Cores from the line pcpu,
// because cputime has only whole seconds, which is too coarse to compute a rate.
func parseUsage(out string) (driver.Usage, error) {
	amounts := map[string]int64{}
	for _, word := range strings.Fields(out) {
		resource, text, _ := strings.Cut(word, "=")
		if amount, err := strconv.ParseInt(text, 10, 64); err == nil {
			amounts[resource] = amount
		}
	}

	for _, resource := range []string{"cputime", "memoryuse", "pcpu"} {
		if _, found := amounts[resource]; !found {
			return driver.Usage{}, fmt.Errorf("rctl prints no %s", resource)
		}
	}

	return driver.Usage{
		CPUTime: time.Duration(amounts["cputime"]) * time.Second,
		Memory:  amounts["memoryuse"],
		Cores:   new(float64(amounts["pcpu"]) / 100),
	}, nil
}

func (m meter) Disk(ctx context.Context, names []string) (map[string]int64, error) {
	out, err := m.query(
		ctx, zfsPath, "get", "-Hp", "-r", "-t", "filesystem", "-o", "name,value", "used",
		m.Pool+"/keel",
	)
	if err != nil {
		return nil, fmt.Errorf("measure disk usage: %w", err)
	}

	used := map[string]int64{}
	for line := range strings.Lines(out) {
		name, text, _ := strings.Cut(strings.TrimSuffix(line, "\n"), "\t")
		if !slices.Contains(names, name) {
			continue
		}

		used[name], err = strconv.ParseInt(text, 10, 64)
		if err != nil {
			return nil, fmt.Errorf("measure disk usage: zfs prints %q: %w", line, err)
		}
	}

	return used, nil
}
