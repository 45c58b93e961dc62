package rcd

import (
	"context"
	"strings"

	"github.com/tlspu/keel/core/command"
)

// Command returns the command line for "start", "stop", "restart", "reload", "enable" or "disable".
func Command(verb, unit string) []string {
	if verb != "enable" && verb != "disable" {
		verb = "one" + verb
	}

	return []string{"service", Name(unit), verb}
}

// ParseCommand is the inverse of Command. verb is "" for any other command line.
func ParseCommand(argv []string) (verb, unit string) {
	if len(argv) != 3 || argv[0] != "service" {
		return "", ""
	}

	return strings.TrimPrefix(argv[2], "one"), argv[1]
}

// Replay runs a recorded command. If that is a Command, it does nothing where the script would fail because the
// service already runs, or does not.
func Replay(ctx context.Context, run command.Runner, c command.Cmd) error {
	verb, unit := ParseCommand(c.Argv)

	if verb != "start" && verb != "stop" && verb != "reload" {
		_, err := run.Run(ctx, c)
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
