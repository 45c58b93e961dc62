package appliance

import (
	"context"
	"fmt"

	"github.com/tlspu/keel/backends/appliance/monit"
	"github.com/tlspu/keel/backends/appliance/observe"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/plugin"
)

type monitRestartSettings struct {
	Unit    string `flag:"unit" usage:"systemd unit; the one to restart"`
	Address string `flag:"address" usage:"where the failed probe connects"`
	Port    int    `flag:"port" usage:"TCP port; that of the failed probe"`
}

// Host implements plugin.HostSettings.
func (*monitRestartSettings) Host() (root, execMode string) { return "/", "" }

func monitRestartCommand() plugin.Command {
	return plugin.Command{
		Name:    "monit-restart",
		Hidden:  true,
		Summary: "restart a service whose probe fails, unless it has only moved",
		Long: `Restart a service whose probe fails, unless it has moved to another address or
port since the last apply. Monit runs this command.`,
		Example:  "  keel monit-restart --unit ssh.service --address localhost --port 22",
		Settings: func() any { return &monitRestartSettings{} },
		Run: func(ctx context.Context, env plugin.Env, settings any) error {
			return settings.(*monitRestartSettings).run(ctx, env)
		},
	}
}

func (s *monitRestartSettings) run(ctx context.Context, env plugin.Env) error {
	h, release, err := observe.NewInspector(env).Open()
	if err != nil {
		return err
	}
	defer release()

	if monit.ListensElsewhere(ctx, h, s.Unit, s.Address, s.Port) {
		_, err := fmt.Fprintf(env.Out, "%s listens elsewhere, and is not restarted: run keel diff\n", s.Unit)
		return err
	}

	return command.Systemd(env.Run).Do(ctx, "restart", s.Unit)
}
