// Package agent implements keel jail-agent, which manages the jails of one host and
// serves the node API.
package agent

import (
	"context"

	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/plugin"
)

// stateSettings holds the settings that locate the agent's state.
type stateSettings struct {
	StateDir string `flag:"state-dir" usage:"directory of the agent: records, output of jails"`
	Pool     string `flag:"pool" usage:"ZFS pool, or dataset, with the dataset keel"`
}

func defaultState() stateSettings { return stateSettings{StateDir: "/var/db/keel", Pool: "zroot"} }

type settings struct {
	stateSettings
	Driver      string `flag:"driver" usage:"freebsd, or memory for a simulation"`
	Socket      string `flag:"socket" env:"KEEL_SOCKET" usage:"Unix socket for keel apply and other commands"`
	NodeID      string `flag:"node-id" usage:"name of this host, unique on its networks; none: its UUID"`
	MetricsAddr string `flag:"metrics-addr" usage:"address for /metrics, 0: none"`
	HealthAddr  string `flag:"health-addr" usage:"address for /healthz and /readyz, 0: none"`

	hook drift.Hook // for tests
}

// Commands returns the subcommands of a host with jails.
func Commands() []plugin.Command {
	return []plugin.Command{{
		Name:    "jail-agent",
		Summary: "manage the jails of this host",
		Long: `Run the jail agent, which creates, restarts and deletes the jails of this host.

Jails keep running when the agent stops, and the next agent adopts them. The
memory driver simulates a host and needs no privileges.`,
		Example: "  keel jail-agent --pool tank\n" +
			"  keel jail-agent --driver memory --state-dir state --socket run/agent.sock",
		Settings: func() any {
			return &settings{stateSettings: defaultState(), Driver: "freebsd", Socket: jailapi.Socket, MetricsAddr: "127.0.0.1:7623", HealthAddr: "127.0.0.1:7623"}
		},
		Run: func(ctx context.Context, env plugin.Env, s any) error {
			a, err := open(ctx, env, *s.(*settings))
			if err != nil {
				return err
			}
			return a.run(ctx)
		},
	}, memoryCommand()}
}
