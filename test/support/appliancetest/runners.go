package appliancetest

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/tlspu/keel/core/command"
)

// NoCommands fails the test when a command runs.
type NoCommands struct{ TB testing.TB }

// Run implements command.Runner.
func (n NoCommands) Run(_ context.Context, c command.Cmd) ([]byte, error) {
	n.TB.Errorf("a command was run on a root that is not live: %s", c)
	return nil, fmt.Errorf("run %s: not here", c)
}

// Outputs is a fake runner that maps command line substrings to output. The longest match
// wins; unmatched commands exit 1.
type Outputs map[string]string

// Run implements command.Runner.
func (o Outputs) Run(_ context.Context, c command.Cmd) ([]byte, error) {
	line := strings.Join(c.Argv, " ")
	longest := ""
	known := false

	for part := range o {
		if strings.Contains(line, part) && len(part) >= len(longest) {
			longest = part
			known = true
		}
	}

	if !known {
		return nil, &command.ExitError{Code: 1}
	}

	return []byte(o[longest]), nil
}

// FaultyRunner injects Fault into commands that contain Command.
type FaultyRunner struct {
	Outputs
	Command string
	Fault   func() ([]byte, error)
}

// Run implements command.Runner.
func (r FaultyRunner) Run(ctx context.Context, c command.Cmd) ([]byte, error) {
	if strings.Contains(strings.Join(c.Argv, " "), r.Command) {
		return r.Fault()
	}
	return r.Outputs.Run(ctx, c)
}

// Faults returns ways in which a command can fail.
func Faults() map[string]func() ([]byte, error) {
	prints := func(text string) func() ([]byte, error) {
		return func() ([]byte, error) { return []byte(text), nil }
	}

	return map[string]func() ([]byte, error){
		"fails":            func() ([]byte, error) { return nil, &command.ExitError{Code: 1} },
		"hangs":            func() ([]byte, error) { return nil, context.DeadlineExceeded },
		"prints an error":  prints("ERROR: out of memory\n"),
		"prints two words": prints("Terminated: 15\n"),
		"prints garbage":   prints("\xff\x00\n\t\n:\n"),
		"prints usage":     prints("usage: x [-h]\n  -h: help\n"),
		"is a script":      prints("/usr/lib/x.sh: 12: exec: x: not found\n"),
	}
}
