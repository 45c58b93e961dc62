// Package recorded replays commands and their output in tests.
package recorded

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"github.com/tlspu/keel/core/command"
)

// Runner replays commands in tests. Each command must match the next one in Script
// exactly. The first one that does not gives an error that names both, and so does
// every later one. Use a pointer.
type Runner struct {
	Script []Exchange
	Root   string // below which commands write the Files of their Exchange

	mu     sync.Mutex
	next   int
	broken error
}

// An Exchange is a command and its result. Argv and Stdin of Cmd are compared, and Env
// if it is set. A *command.ExitError in Err gets the command that was run.
type Exchange struct {
	Cmd    command.Cmd
	Stdout string
	Err    error
	Files  map[string]string // what the command writes, by path
}

// Run returns the result for c if it is the next command of the script.
func (r *Runner) Run(ctx context.Context, c command.Cmd) ([]byte, error) {
	if err := ctx.Err(); err != nil {
		return nil, fmt.Errorf("run %s: %w", c, err)
	}

	r.mu.Lock()
	defer r.mu.Unlock()

	if r.broken != nil {
		return nil, r.broken
	}

	if r.next == len(r.Script) {
		r.broken = fmt.Errorf("recorded: the script of %d commands has ended, and then came: %s", len(r.Script), c)
		return nil, r.broken
	}

	exchange := r.Script[r.next]
	if err := differs(exchange.Cmd, c); err != nil {
		r.broken = fmt.Errorf("recorded: command %d of %d: %w", r.next+1, len(r.Script), err)
		return nil, r.broken
	}

	r.next++

	for name, text := range exchange.Files {
		file := filepath.Join(r.Root, name)
		r.broken = errors.Join(os.MkdirAll(filepath.Dir(file), 0o755), os.WriteFile(file, []byte(text), 0o644))
		if r.broken != nil {
			return nil, r.broken
		}
	}

	if exit, ok := errors.AsType[*command.ExitError](exchange.Err); ok {
		result := *exit
		result.Cmd = c
		return []byte(exchange.Stdout), &result
	}

	if exchange.Err != nil {
		return nil, exchange.Err
	}

	return []byte(exchange.Stdout), nil
}

// Left returns an error for an unexpected command, or for commands of the script that
// did not run. Call it at the end of a test.
func (r *Runner) Left() error {
	r.mu.Lock()
	defer r.mu.Unlock()

	if r.broken != nil {
		return r.broken
	}

	if n := len(r.Script) - r.next; n > 0 {
		return fmt.Errorf("recorded: %d of %d commands were not run, next would be: %s",
			n, len(r.Script), r.Script[r.next].Cmd)
	}

	return nil
}

// differs describes the difference between two commands.
func differs(want, got command.Cmd) error {
	switch {
	case !slices.Equal(want.Argv, got.Argv):
		return fmt.Errorf("want: %s\ngot: %s", want, got)
	case !bytes.Equal(want.Stdin, got.Stdin):
		return fmt.Errorf("%s: want stdin %q, got %q", want, want.Stdin, got.Stdin)
	case want.Env != nil && !slices.Equal(want.Env, got.Env):
		return fmt.Errorf("%s: want environment %q, got %q", want, want.Env, got.Env)
	}

	return nil
}
