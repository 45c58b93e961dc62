package freebsd

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/core/command"
)

// cpuLimitDelay allows for an answer that spans three pauses of pcpu:deny.
//
// The kernel lets a busy jail run for two seconds, and then stops it until its average use has decayed;
// see racctd in sys/kern/kern_racct.c. On one CPU, that takes 3 seconds under a limit of 20%, and 6 under
// one of 1%. Each tripling of the CPUs that the jail keeps busy adds about a second.
const cpuLimitDelay = 30 * time.Second

// The resource and action of Keel's rctl(8) rules.
//
// The kernel adds up the resident memory of a jail's processes, so it counts a shared page once for
// each of them. That is harmless with deny, which only makes it page out, but sigkill ends a
// database that is far below its limit. vmemoryuse would break programs that reserve more than they
// use.
const (
	cpuRule        = "pcpu:deny"
	softMemoryRule = "memoryuse:deny"
	hardMemoryRule = "memoryuse:sigkill"
	processRule    = "maxproc:deny"
)

// rules maps each rule to its amount.
func rules(l *driver.Limits) map[string]*int64 {
	return map[string]*int64{
		cpuRule:        &l.CPU,
		softMemoryRule: &l.Memory,
		hardMemoryRule: &l.Memory,
		processRule:    &l.PIDs,
	}
}

// rctl runs rctl(8). Limits are enabled at boot, so a kernel without them is not queried
// again.
func (j jails) rctl(
	ctx context.Context,
	run func(context.Context, ...string) (string, error),
	words ...string,
) (string, error) {
	if why := j.unlimited.Load(); why != nil {
		return "", fmt.Errorf("limits are %w: %s", driver.ErrUnsupported, *why)
	}

	out, err := run(ctx, append([]string{rctlPath}, words...)...)
	if !failed(err, "RACCT/RCTL") {
		return out, err
	}

	why := "set kern.racct.enable=1 in /boot/loader.conf and restart the host"
	j.unlimited.Store(&why)
	return "", fmt.Errorf("limits are %w: %s: %w", driver.ErrUnsupported, why, err)
}

func (j jails) Limits(ctx context.Context) (map[string]driver.Limits, error) {
	out, err := j.rctl(ctx, j.query)
	if err != nil {
		return nil, fmt.Errorf("list limits: %w", err)
	}

	return parseLimits(out)
}

// parseLimits parses rules such as jail:keel-web:pcpu:deny=200. It skips all that are not
// Keel's. Of several for one resource the lowest counts.
func parseLimits(out string) (map[string]driver.Limits, error) {
	list := map[string]driver.Limits{}
	for line := range strings.Lines(out) {
		f := strings.SplitN(strings.TrimSpace(line), ":", 3)
		if len(f) != 3 || f[0] != "jail" {
			continue
		}

		rule, amount, _ := strings.Cut(strings.TrimSuffix(f[2], "/jail"), "=")
		l := list[f[1]]

		limit := rules(&l)[rule]
		if limit == nil {
			continue
		}

		n, err := strconv.ParseInt(amount, 10, 64)
		if err != nil {
			return nil, fmt.Errorf("list limits: rctl prints %q: %w", line, err)
		}
		if *limit == 0 || n < *limit {
			*limit = n
		}

		l.HardMemory = l.HardMemory || rule == hardMemoryRule
		list[f[1]] = l
	}

	return list, nil
}

func (j jails) SetLimits(ctx context.Context, name string, l driver.Limits) error {
	if err := j.setLimits(ctx, name, l); err != nil {
		return fmt.Errorf("set limits of jail %s: %w", name, err)
	}
	return nil
}

func (j jails) setLimits(ctx context.Context, name string, l driver.Limits) error {
	if _, err := j.find(ctx, name); err != nil {
		return err
	}

	subject := "jail:" + name + ":"
	amounts := rules(&l)

	unwanted := hardMemoryRule
	if l.HardMemory {
		unwanted = softMemoryRule
	}

	remove := []string{"-r"}
	add := []string{"-a"}
	for _, rule := range slices.Sorted(maps.Keys(amounts)) {
		remove = append(remove, subject+rule)
		if amount := *amounts[rule]; amount > 0 && rule != unwanted {
			add = append(add, fmt.Sprintf("%s%s=%d", subject, rule, amount))
		}
	}

	if _, err := j.rctl(ctx, j.do, remove...); err != nil && !noRules(err) {
		return err
	}

	if len(add) == 1 {
		return nil
	}

	_, err := j.rctl(ctx, j.do, add...)
	return err
}

func (j jails) RemoveLimits(ctx context.Context, name string) error {
	_, err := j.rctl(ctx, j.do, "-r", "jail:"+name)
	if err == nil || noRules(err) || errors.Is(err, driver.ErrUnsupported) {
		return nil
	}

	return fmt.Errorf("remove limits of jail %s: %w", name, err)
}

// noRules reports whether rctl failed only because there were no rules to remove.
func noRules(err error) bool {
	exit := new(command.ExitError)
	if !errors.As(err, &exit) {
		return false
	}

	for line := range strings.Lines(exit.Stderr) {
		if !strings.Contains(line, "No such process") {
			return false
		}
	}

	return exit.Stderr != ""
}
