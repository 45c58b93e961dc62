package agent

import (
	"context"
	"io"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
)

type consoleSettings struct {
	TTY bool `flag:"pty" usage:"allocate a terminal"`
}

func consoleCommand() plugin.Command {
	return plugin.Command{
		Name:    "jail-agent console",
		Hidden:  true,
		Args:    "-- COMMAND [ARG...]",
		Summary: "run a command and keep its standard input open",
		Long:    "The agent runs this command internally for a jail that sets stdin or tty. Use keel exec instead.",
		Example: `  # As root in the directory of an OCI bundle, run runc with a terminal
  keel jail-agent console --pty -- runc run main`,
		Settings: func() any { return &consoleSettings{} },
		Run: func(ctx context.Context, env plugin.Env, settings any) error {
			input, silent := io.Pipe()
			defer silent.Close() //nolint:errcheck // closing a pipe never fails

			streams := command.Streams{In: input, Out: env.Out, Err: env.Err, Raw: true}
			if settings.(*consoleSettings).TTY {
				streams.Terminal = make(chan command.Size)
			}

			status, err := command.Exec{}.Attach(ctx, command.Cmd{Argv: env.Args}, streams)
			if err != nil || status == 0 {
				return err
			}

			return &report.ExitError{Code: status}
		},
	}
}
