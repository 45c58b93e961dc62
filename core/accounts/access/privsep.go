package access

import (
	"context"
	"errors"
	"strings"

	"github.com/tlspu/keel/core/command"
)

// privsepDir is where sshd confines its unprivileged processes on Debian. Only the start of ssh.service creates it.
const privsepDir = "/run/sshd"

// WithPrivsepDir returns a Runner for checks that may run sshd -t. On a host that uses ssh.socket, sshd -t fails until
// the first connection, because /run/sshd is missing. After that failure, the Runner creates the directory and repeats
// the check.
func WithPrivsepDir(run command.Runner) command.Runner {
	return command.RunnerFunc(func(ctx context.Context, c command.Cmd) ([]byte, error) {
		out, err := run.Run(ctx, c)

		exit, exited := errors.AsType[*command.ExitError](err)
		if !exited || !strings.Contains(exit.Stderr, "Missing privilege separation directory: "+privsepDir) {
			return out, err
		}

		if _, mkdirErr := run.Run(ctx, command.Cmd{Argv: []string{"mkdir", "-p", "-m", "755", privsepDir}}); mkdirErr != nil {
			return out, err // for example in a dry run, which refuses mkdir
		}

		return run.Run(ctx, c)
	})
}
