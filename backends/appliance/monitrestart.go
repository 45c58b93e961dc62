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
	Unit    string `flag:"unit" usage:"systemd unit; this unit is restarted"`
	Address string `flag:"address" usage:"address that the failed probe connects to"`
	Port    int    `flag:"port" usage:"TCP port; the failed probe connects to this port"`
}

// Host implements plugin.HostSettings.
func (*monitRestartSettings) Host() (root, execMode string) { return "/", "" }

func monitRestartCommand() plugin.Command {
	return plugin.Command{
		Name:    "monit-restart",
		Hidden:  true,
		Summary: "restart a service whose probe fails, unless its address or port has changed",
		Long: `Restart a service whose probe fails. Monit runs this command.

If the service has moved to another address or port since the last apply, the
probe is out of date, and Keel does not restart the service.`,
		Example: `  # As root on an appliance, restart ssh.service unless its port has changed
  keel monit-restart --unit ssh.service --address localhost --port 22`,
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
		_, err := fmt.Fprintf(env.Out, "%s listens elsewhere, not on the address and port that Monit probes, "+
			"so it was not restarted: run keel diff\n", s.Unit)
		return err
	}

	return command.Systemd(env.Run).Do(ctx, "restart", s.Unit)
}
