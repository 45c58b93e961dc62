package freebsd

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/tlspu/keel/backends/jail/driver"
	"github.com/tlspu/keel/core/command"
)

// Resources of rctl(8) that Keel limits.
const (
	cpuResource    = "pcpu"
	memoryResource = "memoryuse" // not vmemoryuse: many programs reserve far more than they use
)

// rctl runs rctl(8). A kernel decides at boot whether it has limits, so one that has none
// is not asked again.
func (j jails) rctl(ctx context.Context, run func(context.Context, ...string) (string, error), words ...string) (string, error) {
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
		f := strings.Split(strings.TrimSpace(line), ":")
		if len(f) != 4 || f[0] != "jail" || f[2] != cpuResource && f[2] != memoryResource {
			continue
		}
		amount, ok := strings.CutPrefix(strings.TrimSuffix(f[3], "/jail"), "deny=")
		if !ok {
			continue
		}
		n, err := strconv.ParseInt(amount, 10, 64)
		if err != nil {
			return nil, fmt.Errorf("list limits: rctl prints %q: %w", line, err)
		}
		l := list[f[1]]
		limit := &l.CPU
		if f[2] == memoryResource {
			limit = &l.Memory
		}
		if *limit == 0 || n < *limit {
			*limit = n
		}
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
	remove, add := []string{"-r"}, []string{"-a"}
	for _, rule := range []struct {
		resource string
		amount   int64
	}{{cpuResource, l.CPU}, {memoryResource, l.Memory}} {
		deny := fmt.Sprintf("jail:%s:%s:deny", name, rule.resource)
		remove = append(remove, deny)
		if rule.amount > 0 {
			add = append(add, fmt.Sprintf("%s=%d", deny, rule.amount))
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
