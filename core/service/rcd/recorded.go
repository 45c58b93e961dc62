package rcd

import (
	"context"
	"errors"
	"strings"

	"github.com/tlspu/keel/core/command"
)

// Command returns the service(8) command line for the verb "start", "stop", "restart", "reload", "enable" or "disable".
// It uses forms such as "onestart", which also work for a service that is not enabled.
func Command(verb, unit string) []string {
	if verb != "enable" && verb != "disable" {
		verb = "one" + verb
	}

	return []string{"service", Name(unit), verb}
}

// ParseCommand is the inverse of Command. It returns an empty verb for any other command line.
func ParseCommand(argv []string) (verb, unit string) {
	if len(argv) != 3 || argv[0] != "service" {
		return "", ""
	}

	return strings.TrimPrefix(argv[2], "one"), argv[1]
}

// Replay runs a command from an undo log. If the command starts, stops or reloads an rc.d service, Replay first checks
// the service's state. It skips the start of a running service, and the stop or reload of a stopped service, because
// the script would fail. Likewise, disabling a systemd unit that no longer exists counts as done.
func Replay(ctx context.Context, run command.Runner, c command.Cmd) error {
	verb, unit := ParseCommand(c.Argv)

	if verb != "start" && verb != "stop" && verb != "reload" {
		_, err := run.Run(ctx, c)
		if disablesMissingUnit(c.Argv, err) {
			return nil
		}

		return err
	}

	client := Client{Run: run, Timeout: c.Timeout}

	state, err := client.State(ctx, unit)
	if err != nil {
		return err
	}

	if runs := state.ActiveState != "inactive"; runs == (verb == "start") {
		return nil
	}

	return client.Do(ctx, verb, unit)
}

// disablesMissingUnit reports whether a command is a systemctl disable that has failed because the unit file is gone,
// as it is after the removal of the unit's package.
func disablesMissingUnit(argv []string, err error) bool {
	exit, hasExited := errors.AsType[*command.ExitError](err)
	disables := len(argv) > 1 && argv[0] == "systemctl" && argv[1] == "disable"

	return disables && hasExited && strings.Contains(exit.Stderr, "does not exist")
}
