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

func (a NoCommands) Run(_ context.Context, c command.Cmd) ([]byte, error) {
	a.TB.Errorf("a command was run on a root that is not live: %s", c)
	return nil, fmt.Errorf("run %s: not here", c)
}

// Outputs has the output of commands by a part of their command line. The longest one
// counts. A command without one fails.
type Outputs map[string]string

func (a Outputs) Run(_ context.Context, c command.Cmd) ([]byte, error) {
	line := strings.Join(c.Argv, " ")
	longest, known := "", false
	for part := range a {
		if strings.Contains(line, part) && len(part) >= len(longest) {
			longest, known = part, true
		}
	}
	if !known {
		return nil, &command.ExitError{Code: 1}
	}
	return []byte(a[longest]), nil
}

// FaultyRunner is a runner with one command that fails, hangs or answers something else.
type FaultyRunner struct {
	Outputs
	Command string
	Fault   func() ([]byte, error)
}

func (r FaultyRunner) Run(ctx context.Context, c command.Cmd) ([]byte, error) {
	if strings.Contains(strings.Join(c.Argv, " "), r.Command) {
		return r.Fault()
	}
	return r.Outputs.Run(ctx, c)
}

// Faults returns ways in which a command can fail.
func Faults() map[string]func() ([]byte, error) {
	say := func(text string) func() ([]byte, error) { return func() ([]byte, error) { return []byte(text), nil } }
	return map[string]func() ([]byte, error){
		"fails":             func() ([]byte, error) { return nil, &command.ExitError{Code: 1} },
		"hangs":             func() ([]byte, error) { return nil, context.DeadlineExceeded },
		"says an error":     say("ERROR: out of memory\n"),
		"says two words":    say("Terminated: 15\n"),
		"says rubbish":      say("\xff\x00\n\t\n:\n"),
		"is another's tool": say("usage: x [-h]\n  -h: help\n"),
		"is a script":       say("/usr/lib/x.sh: 12: exec: x: not found\n"),
	}
}
