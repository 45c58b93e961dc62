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

// cpuLimitDelay is how much later than usual a jail may answer a health probe because of its CPU
// limit. FreeBSD enforces that limit (pcpu:deny) by pausing the jail, and this value allows for
// three pauses.
//
// A busy jail runs for two seconds, and is then paused until its average CPU use has decayed; see
// racctd in sys/kern/kern_racct.c. With one busy CPU, a pause lasts 3 seconds under a limit of 20%,
// and 6 seconds under a limit of 1%. Each tripling of the number of busy CPUs adds about a second.
const cpuLimitDelay = 30 * time.Second

// The resources and actions of Keel's rctl(8) rules.
//
// For memoryuse, the kernel adds up the resident memory of a jail's processes, so it counts a shared page once for each
// process. That is harmless with the action deny, which only makes the kernel page memory out. With sigkill, it can
// kill a database whose real use is far below the limit. The resource vmemoryuse is no alternative, because it would
// break programs that reserve more memory than they use.
const (
	cpuRule        = "pcpu:deny"
	softMemoryRule = "memoryuse:deny"
	hardMemoryRule = "memoryuse:sigkill"
	processRule    = "maxproc:deny"
)

// rules maps each rctl rule to the field of the Limits that holds its amount.
func rules(l *driver.Limits) map[string]*int64 {
	return map[string]*int64{
		cpuRule:        &l.CPU,
		softMemoryRule: &l.Memory,
		hardMemoryRule: &l.Memory,
		processRule:    &l.PIDs,
	}
}

// rctl runs rctl(8), and returns ErrUnsupported if the kernel has resource limits disabled. It remembers that result
// and does not run rctl again, because limits can only be enabled at boot.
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

// parseLimits parses rctl rules such as jail:keel-web:pcpu:deny=200, and skips the kinds of rules that Keel does not
// set. If several rules limit the same resource, it returns the lowest amount.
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
