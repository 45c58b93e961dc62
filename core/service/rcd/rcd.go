// Package rcd reads the state of FreeBSD's rc.d services and controls them through service(8). The service handler,
// restarts and rollbacks use its Client on FreeBSD, where they would use a systemd.Client on Linux.
//
// The Client describes services in systemd's terms, so that one mechanism restarts and verifies the services of both
// systems. See rc.subr(8) for the commands that an rc.d script supports.
package rcd

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/lazy/regexp"
	"github.com/tlspu/keel/core/service/systemd"
	"github.com/tlspu/keel/core/wait"
)

// Library is the file that every rc.d script includes.
const Library = "/etc/rc.subr"

// Installed reports whether the machine starts its services with rc.d.
func Installed(machine *host.View) (bool, error) {
	_, err := machine.Stat(Library)
	if host.IsMissing(err) {
		return false, nil
	}

	return err == nil, err
}

// Name returns the name of a unit's script: "sshd" for "sshd.service".
func Name(unit string) string { return strings.TrimSuffix(unit, ".service") }

// A Client runs service(8) on one host.
type Client struct {
	Run command.Runner
	// Timeout limits each run of a script by Do. Zero means the default of Run.
	Timeout time.Duration
}

// The values of systemd.State.SubState for an rc.d service that counts as active although it has no
// known process.
const (
	// NoProcess means that the service is in effect without a process, as pf is.
	NoProcess = "no-process"
	// NoStatus means that the service's script cannot report whether the service is running.
	NoStatus = "no-status"
)

// processIDs matches the process IDs in the status output of rc.subr, such as "sshd is running as pid 17.", and of
// pg_ctl.
var processIDs = regexp.MustCompile(`(?i)\bpid:?((?: \d+)+)`)

// State returns the state of a service. The InvocationID of the result is a comma-separated list of the service's
// process IDs.
func (c Client) State(ctx context.Context, unit string) (systemd.State, error) {
	out, err := c.Run.Run(ctx, command.Cmd{Argv: []string{"service", Name(unit), "onestatus"}, Query: true, Live: true})

	state := systemd.State{LoadState: "loaded", ActiveState: "inactive"}
	exit, failed := errors.AsType[*command.ExitError](err)
	found := processIDs.FindSubmatch(out)

	switch {
	case err == nil && found != nil:
		return c.running(ctx, strings.Fields(string(found[1])))

	case err == nil:
		state.ActiveState = "active"
		state.SubState = NoProcess

	case failed && (strings.Contains(exit.Stderr, "unknown directive") || leavesNoProcess(unit)):
		state.ActiveState = "active"
		state.SubState = NoStatus

	case failed && strings.Contains(string(out)+exit.Stderr, "does not exist in /etc/rc.d"):
		state.LoadState = "not-found"

	case failed && isStoppedStatus(string(out)):
		state.Result = "it is not running"

	default:
		return systemd.State{}, err
	}

	return state, nil
}

// leavesNoProcess reports whether unit is a script of the base system that only runs a short command at boot. The
// script's status looks for a process of that command, and so always reports the service as stopped.
func leavesNoProcess(unit string) bool { return Name(unit) == "sysctl" || Name(unit) == "iovctl" }

// isStoppedStatus reports whether the output of a failed status command says that the service is stopped. It recognises
// the wording of rc.subr, pg_ctl and the script of pf. Any other failure of a script says nothing about its service.
func isStoppedStatus(out string) bool {
	phrases := []string{"is not running", "no server running", "is not loaded", "Status: Disabled"}

	return slices.ContainsFunc(phrases, func(phrase string) bool { return strings.Contains(out, phrase) })
}

// running returns the state of a service whose script has reported the given process IDs. If daemon(8) supervises the
// service, the script reports only the supervisor's process. That process keeps running even if the program crashes
// again and again, so this method also looks for its child.
func (c Client) running(ctx context.Context, pids []string) (systemd.State, error) {
	argv := []string{"ps", "-ax", "-o", "pid=", "-o", "ppid=", "-o", "etimes=", "-o", "comm="}

	out, err := c.Run.Run(ctx, command.Cmd{Argv: argv, Query: true, Live: true})
	if err != nil {
		return systemd.State{}, err
	}

	state := systemd.State{LoadState: "loaded", ActiveState: "active", InvocationID: strings.Join(pids, ",")}

	var supervisor []string
	var children []string

	for line := range strings.Lines(string(out)) {
		process := strings.Fields(line)

		switch {
		case len(process) < 4:
		case process[0] == pids[0] && process[3] == "daemon":
			supervisor = process
		case process[1] == pids[0] && process[3] != "<defunct>":
			children = append(children, process[0])
		}
	}

	switch {
	case supervisor == nil:
	case len(children) > 0:
		state.InvocationID += "," + children[0]
	case supervisor[2] == "0": // daemon started less than a second ago
		state.ActiveState = "activating"
	default:
		state.ActiveState = "activating"
		state.SubState = "auto-restart"
		state.Result = "it exits, and daemon starts it again"
	}

	return state, nil
}

// pidfileTimeout is how long a daemon may take to write its process ID after its script has ended.
const pidfileTimeout = 5 * time.Second

// Do runs "start", "stop", "restart" or "reload" on a service, whether or not the service is enabled. Except after
// "stop", it then waits up to pidfileTimeout for the service to appear as running. Once the script has started, it is
// not cancelled, because a cancelled restart could leave the service stopped.
func (c Client) Do(ctx context.Context, verb, unit string, _ ...string) error {
	// Check the rules of pf before a start. Its script first flushes all rules, and succeeds even if it cannot load the
	// new ones.
	if Name(unit) == "pf" && (verb == "start" || verb == "restart") {
		if err := c.script(ctx, unit, "check"); err != nil {
			return err
		}
	}

	err := c.script(ctx, unit, verb)
	if err != nil || verb == "stop" {
		return err
	}

	poll := wait.Poll{Interval: pidfileTimeout / 25, Timeout: pidfileTimeout}
	err = poll.Until(ctx, func() (bool, error) {
		state, err := c.State(ctx, unit)
		return !state.Stopped(), err
	})

	if err != nil && !errors.Is(err, wait.ErrTimeout) {
		return fmt.Errorf("check service %s: %w", Name(unit), err)
	}

	return nil // after a timeout, the caller finds out from State that the service has exited
}

func (c Client) script(ctx context.Context, unit, verb string) error {
	_, err := c.Run.Run(ctx, command.Cmd{
		Argv:    Command(verb, unit),
		Live:    true,
		Finish:  true,
		Daemons: true,
		Timeout: c.Timeout,
	})

	return err
}

// The remaining methods are for features of systemd that rc.d does not have.

// ResetFailed does nothing, because rc.d has no start limit.
func (Client) ResetFailed(context.Context, string) error { return nil }

// DaemonReload does nothing, because scripts are read each time that they run.
func (Client) DaemonReload(context.Context) error { return nil }

// UnitsLoadedAt always returns "", because rc.d has no daemon-reload whose time it could report.
func (Client) UnitsLoadedAt(context.Context) (string, error) { return "", nil }

// SocketService returns "", because rc.d has no socket units.
func (Client) SocketService(context.Context, string) (string, error) { return "", nil }

// HasConditions returns false, because a script reports an unmet condition as an error.
func (Client) HasConditions(context.Context, string) (bool, error) { return false, nil }
