package appliance

import (
	"context"
	"fmt"
	"os"
	"time"

	"github.com/tlspu/keel/backends/appliance/converge"
	"github.com/tlspu/keel/backends/appliance/observe"
	"github.com/tlspu/keel/backends/appliance/session"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
)

const (
	// autoConfirm is the value of --confirm-within that depends on the session and the plan.
	autoConfirm = "auto"
	// defaultConfirmWithin is enough to find another terminal and a second factor.
	defaultConfirmWithin = 5 * time.Minute
)

// liveSettings are those of a command that works only on the running host.
type liveSettings struct {
	LockTimeout time.Duration `flag:"lock-timeout" usage:"how long to wait for the host lock; 0 fails immediately"`
}

// Host implements plugin.HostSettings.
func (*liveSettings) Host() (root, execMode string) { return "/", "" }

func confirmCommand() plugin.Command {
	return plugin.Command{
		Name:    "spec confirm",
		Summary: "keep the changes of an apply with --confirm-within",
		Long: `Keep the changes of the last apply, and stop the watchdog that would revert them.

A connection that was already open proves nothing. Run this command on a
console, or in an SSH connection from another machine that was opened after the
apply. The exit code is 16 if it is refused, or if it comes too late.`,
		Example:  "  ssh -o ControlPath=none admin@blog sudo keel spec confirm",
		Settings: func() any { return &liveSettings{LockTimeout: defaultLockTimeout} },
		Run: func(ctx context.Context, env plugin.Env, settings any) error {
			env.LockTimeout = settings.(*liveSettings).LockTimeout
			return confirm(ctx, env)
		},
	}
}

func confirm(ctx context.Context, env plugin.Env) error {
	unlock, err := converge.Lock(ctx, env)
	if err != nil {
		return err
	}
	defer unlock()

	confirmed, err := converge.Confirm(ctx, env)
	if err != nil {
		return exitf(report.ExitFailed, "not confirmed: %w", err)
	}

	text := "nothing to confirm"
	if confirmed {
		text = "confirmed: the changes stay"
	}

	_, err = fmt.Fprintln(env.Out, text)
	return err
}

// parseConfirmWithin returns the duration that --confirm-within sets, which is 0 for "auto".
func parseConfirmWithin(value string, h observe.Host) (time.Duration, error) {
	if value == autoConfirm || value == "" {
		return 0, nil
	}

	d, err := time.ParseDuration(value)
	switch {
	case err != nil, d != 0 && d < time.Second:
		return 0, exitf(report.ExitUsage, "--confirm-within must be auto, 0, or at least 1s, such as 5m")
	case d > 0 && !h.Booted():
		return 0, exitf(report.ExitUsage, "--confirm-within requires a running host with systemd")
	}

	return d, nil
}

// isRemoteTerminal reports whether a person runs this process over SSH, on a host with systemd.
func isRemoteTerminal(env plugin.Env, h observe.Host) bool {
	if !h.Booted() || !report.IsTerminal(env.Out) { // whoever captures the output may not see the notice
		return false
	}

	login, _ := session.Of(h, os.Getpid()) // the ancestors that could be read
	return login.OverSSH()
}
