// Package systemd reads the state of units and controls them through systemctl. A Client runs systemctl, a State
// describes one unit, and a Verifier checks that started units stay up. The service handler, restarts, health checks
// and rollbacks all use this package. Get a Client from command.Systemd.
//
// The package uses the host's own systemctl rather than D-Bus, so it works in every exec mode and on roots that are not
// booted.
package systemd

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"time"
)

// A Client runs systemctl on one host.
type Client struct {
	// Query runs a read-only command and returns its standard output.
	Query func(ctx context.Context, argv []string) ([]byte, error)
	// Change runs a command that modifies the host.
	Change func(ctx context.Context, argv []string, timeout time.Duration) error
	// Monotonic reads CLOCK_MONOTONIC, the clock of systemd's timestamps.
	Monotonic func() time.Duration
	// Timeout limits each command that modifies the host, such as a restart. Zero means the default of Change.
	Timeout time.Duration
}

// WithTimeout returns a copy of c whose Timeout is d.
func (c Client) WithTimeout(d time.Duration) Client {
	c.Timeout = d
	return c
}

// UnreachableError means that systemctl is missing, cannot connect to systemd, or
// ignored the command because it runs in a chroot.
type UnreachableError struct{ Reason string }

func (e *UnreachableError) Error() string { return e.Reason }

// ExecModeHint is the usual remedy for an UnreachableError.
const ExecModeHint = "use exec mode nsenter in a privileged pod with hostPID, exec mode direct on the host itself, or keel apply --no-restart for an image"

// WithHint appends hint to an UnreachableError, and returns other errors unchanged.
func WithHint(err error, hint string) error {
	if errors.As(err, new(*UnreachableError)) {
		return fmt.Errorf("%w: %s", err, hint)
	}
	return err
}

// exitError is the error of a command that ran and exited with a non-zero status.
type exitError interface {
	error
	ErrorOutput() string
}

// classify returns an *UnreachableError if err shows that systemctl is missing or cannot reach systemd. It returns
// other errors unchanged.
func classify(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return &UnreachableError{"the machine's root has no systemctl"}
	}

	exit, ok := errors.AsType[exitError](err)
	if !ok {
		return err
	}

	texts := []string{
		"not been booted with systemd",
		"Failed to connect to bus",
		"Failed to connect to system scope bus", // as in systemd 257
		"Transport endpoint is not connected",
		"Running in chroot",
	}
	for _, text := range texts {
		for line := range strings.Lines(exit.ErrorOutput()) {
			if strings.Contains(line, text) {
				return &UnreachableError{"systemctl cannot reach systemd: " + strings.TrimRight(line, ".\n")}
			}
		}
	}

	return err
}

func (c Client) query(ctx context.Context, args ...string) (string, error) {
	out, err := c.Query(ctx, append([]string{"systemctl"}, args...))
	return string(out), classify(err)
}

// Do runs a verb such as "restart" or "enable" on a unit and waits for its job.
func (c Client) Do(ctx context.Context, verb, unit string, flags ...string) error {
	argv := slices.Concat([]string{"systemctl", verb}, flags, []string{"--", unit})
	return classify(c.Change(ctx, argv, c.Timeout))
}

// DaemonReload makes systemd read its unit files again.
func (c Client) DaemonReload(ctx context.Context) error {
	return classify(c.Change(ctx, []string{"systemctl", "daemon-reload"}, c.Timeout))
}

// ResetFailed clears a unit's failed state and start counter. The exit status is ignored,
// because systemctl fails for a unit that is not loaded.
func (c Client) ResetFailed(ctx context.Context, unit string) error {
	err := c.Do(ctx, "reset-failed", unit)
	if errors.As(err, new(exitError)) {
		return nil
	}

	return err
}

// RestartSocketArgv returns a command that restarts a socket and its service. systemd does
// not start a socket while the service runs, so both are stopped first. Run it as a
// transient unit, so that it completes even if the caller is killed.
func RestartSocketArgv(socket, service string) []string {
	const script = `systemctl stop -- "$2" || exit; systemctl stop -- "$1" "$2"; systemctl start -- "$1" "$2"`
	return []string{"sh", "-c", script, "sh", socket, service}
}
