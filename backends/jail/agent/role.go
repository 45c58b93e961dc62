// Package agent is the agent of a host with jails: it manages them and serves the node API.
package agent

import (
	"context"

	"github.com/tlspu/keel/api/jailapi"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/plugin"
)

// place says where an agent has its state.
type place struct {
	StateDir string `flag:"state-dir" usage:"directory of the agent: records, output of jails"`
	Pool     string `flag:"pool" usage:"ZFS pool, or dataset, with the dataset keel"`
}

func standard() place { return place{StateDir: "/var/db/keel", Pool: "zroot"} }

type settings struct {
	place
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
		Long: `Manage the jails of this host: create, restart and delete them, as keel apply and
keel delete say.

The jails continue when the agent ends, and the next agent finds them. The driver
memory simulates a host, for any user on any system.`,
		Example: "  keel jail-agent --pool tank\n" +
			"  keel jail-agent --driver memory --state-dir state --socket run/agent.sock",
		Settings: func() any {
			return &settings{place: standard(), Driver: "freebsd", Socket: jailapi.Socket, MetricsAddr: "127.0.0.1:7623", HealthAddr: "127.0.0.1:7623"}
		},
		Run: func(ctx context.Context, env plugin.Env, s any) error {
			a, err := open(ctx, env, *s.(*settings))
			if err != nil {
				return err
			}
			return a.run(ctx)
		},
	}, memoryRole()}
}
