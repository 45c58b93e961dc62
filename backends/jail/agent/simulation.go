package agent

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"

	"github.com/tlspu/keel/backends/jail/driver/memory"
	"github.com/tlspu/keel/core/host"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
)

// memoryCommand returns keel jail-agent memory, which injects an event into the host that the memory driver simulates.
func memoryCommand() plugin.Command {
	return plugin.Command{
		Name:    "jail-agent memory",
		Args:    "crash|image NAME",
		Summary: "inject an event into a simulated host",
		Long: `Inject an event into the host that the memory driver simulates: crash a jail's
command, or add an image. The agent does not have to be running.`,
		Example: `  # After keel jail-agent --driver memory has created ./state, add an image
  keel jail-agent memory image base/15.0-web --state-dir state

  # Crash the jail named web on the host that is simulated in ./state
  keel jail-agent memory crash web --state-dir state`,
		Settings: func() any {
			s := defaultState()
			return &s
		},
		Complete: func(context.Context, plugin.Env, any) []string { return []string{"crash", "image"} },
		Run: func(_ context.Context, env plugin.Env, s any) error {
			if len(env.Args) != 2 {
				return &report.ExitError{
					Code: report.ExitUsage,
					Err:  errors.New("specify an event: crash JAIL, or image NAME"),
				}
			}

			return inject(*s.(*stateSettings), env.Args[0], env.Args[1])
		},
	}
}

func inject(s stateSettings, event, name string) error {
	dir, err := filepath.Abs(s.StateDir)
	if err != nil {
		return err
	}

	files, err := host.OpenTree(dir)
	if err != nil {
		return fmt.Errorf("state-dir: %w: start keel jail-agent --driver memory first", err)
	}
	defer files.Close() //nolint:errcheck // the event was written

	disk := &memory.Disk{Files: files, Pool: s.Pool}
	switch event {
	case "crash":
		return disk.Crash(name)
	case "image":
		return disk.Image(name)
	}

	return &report.ExitError{Code: report.ExitUsage, Err: plugin.Unknown("event", event, []string{"crash", "image"})}
}
