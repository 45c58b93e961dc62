package freebsd

import (
	"context"
	"errors"
	"fmt"
	"runtime"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
)

// Results of a check.
const (
	present = "ok"
	missing = "missing"
	unknown = "unknown" // the host did not respond
)

// A checkResult is the result for one prerequisite.
type checkResult struct {
	Name   string `json:"name"`
	Result string `json:"result"`
	Do     string `json:"do"` // one sentence, empty if there is nothing to do
}

type preflightSettings struct {
	Pool   string `flag:"pool" usage:"ZFS pool, or dataset, with the dataset keel"`
	Output string `flag:"output" short:"o" enum:"text|json" usage:"output format"`
}

// PreflightCommand returns the subcommand that checks a host before it gets jails.
func PreflightCommand() plugin.Command {
	return plugin.Command{
		Name:    "jail-agent preflight",
		Summary: "check whether a FreeBSD host has what jails need",
		Long: `Check whether this FreeBSD host has what jails need: kernel, modules, datasets,
forwarding, firewall. For everything that is missing, print what to do.

Nothing is changed. Run it as root: some checks require it. The
exit code is 14 if something is missing, and 13 if a result is unknown.`,
		Example:  "  keel jail-agent preflight\n  keel jail-agent preflight --pool tank -o json",
		Settings: func() any { return &preflightSettings{Pool: "zroot", Output: "text"} },
		Run: func(ctx context.Context, env plugin.Env, s any) error {
			if runtime.GOOS != "freebsd" {
				return errors.New("this host runs " + runtime.GOOS + ": run keel jail-agent preflight on the FreeBSD host that will have jails")
			}
			settings, _ := s.(*preflightSettings)
			return preflight(ctx, env, *settings, Options{Run: command.Exec{}, Root: "/", Pool: settings.Pool})
		},
	}
}

// preflight prints the result of each check.
func preflight(ctx context.Context, env plugin.Env, s preflightSettings, o Options) error {
	all := (&system{Options: o}).check(ctx)
	var err error
	if s.Output == "json" {
		err = report.WriteJSON(env.Out, map[string]any{"prerequisites": all})
	}
	found := map[string]bool{}
	for _, c := range all {
		found[c.Result] = true
		if s.Output == "json" {
			continue
		}
		line := fmt.Sprintf("%-7s %s", c.Result, c.Name)
		if c.Do != "" {
			line += ": " + c.Do
		}
		_, _ = fmt.Fprintln(env.Out, line) // Env.Out records the error
	}
	switch {
	case err != nil:
		return err
	case found[missing]:
		return &report.ExitError{Code: report.ExitDrift}
	case found[unknown]:
		return &report.ExitError{Code: report.ExitIncomplete}
	}
	return nil
}

// check evaluates all prerequisites, in the order in which an operator sets them up.
func (m *system) check(ctx context.Context) []checkResult {
	var all []checkResult
	for _, p := range m.prerequisites() {
		c := checkResult{Name: p.name, Result: present}
		do, err := p.check(ctx)
		switch {
		case failed(err, "Operation not permitted", "Permission denied", "permission denied"):
			c.Result, c.Do = unknown, "run keel as root: "+report.OneLine(err)
		case err != nil:
			c.Result, c.Do = unknown, "find out why this fails: "+report.OneLine(err)
		case do != "":
			c.Result, c.Do = missing, do
		}
		all = append(all, c)
	}
	return all
}
