package kataagent

import (
	"context"
	"errors"
	"fmt"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
)

// settings of the agent. The variables without prefix are those of 5-Spot's agent.
type settings struct {
	NodeName    string `flag:"node-name" env:"NODE_NAME" usage:"name of this machine's Node"`
	HostRoot    string `flag:"host-root" env:"HOST_ROOT" usage:"directory with etc/k0s of the host"`
	Poll        int    `flag:"poll-interval-secs" env:"POLL_INTERVAL_SECS" usage:"seconds between two reads of the ConfigMap or Secret"`
	MetricsPort int    `flag:"metrics-port" env:"METRICS_PORT" usage:"port for /metrics, 0: none"`
	HealthAddr  string `flag:"health-addr" usage:"address for /healthz and /readyz, 0: none"`
	Kubeconfig  string `flag:"kubeconfig" usage:"kubeconfig for the API server, read once; none: the pod's credentials"`
	Oneshot     bool   `flag:"oneshot" env:"ONESHOT" usage:"make one run, print its result, and exit"`
	DryRun      bool   `flag:"dry-run" usage:"write nothing, and log what would be done"`
}

func (s settings) check() error {
	const maxPort, maxPoll = 1<<16 - 1, 24 * 60 * 60
	var err error
	switch {
	case s.NodeName == "":
		err = errors.New("node-name: is missing: give the name of this machine's Node; a pod has it from spec.nodeName")
	case s.MetricsPort < 0 || s.MetricsPort > maxPort:
		err = fmt.Errorf("metrics-port: %d is not a port: give a number up to %d, or 0 for none", s.MetricsPort, maxPort)
	case s.Poll < 0 || s.Poll > maxPoll:
		err = fmt.Errorf("poll-interval-secs: want at most %d, not %d", maxPoll, s.Poll)
	default:
		return nil
	}
	return &report.ExitError{Code: report.ExitInvalid, Err: err}
}

// Command returns the subcommand kata-agent.
func Command() plugin.Command {
	return plugin.Command{
		Name:    "kata-agent",
		Summary: "deliver a configuration for Kata Containers to a node of k0s",
		Long: `Deliver one key of a ConfigMap or Secret as /etc/k0s/containerd.d/kata.toml, and
restart the service of k0s after a change. The Node's annotation
5spot.finos.org/kata-config-ref names the object, the key and the service. A controller
writes it: see keel controlplane.

The agent restores a file that was changed by hand, without a restart. It records each
restart on the Node first, so that it happens once, even if it ends the agent. Without
the annotation the agent removes the file and the label that started it.

With --oneshot it makes one run. The exit code has the result.`,
		Example: "  keel kata-agent --node-name worker-1\n" +
			"  keel kata-agent --node-name worker-1 --host-root / --kubeconfig admin.conf --oneshot --dry-run",
		LogFormat: "json",
		Settings: func() any {
			return &settings{HostRoot: "/host", Poll: 30, MetricsPort: 8080, HealthAddr: ":8081"}
		},
		Run: func(ctx context.Context, env plugin.Env, s any) error {
			a, err := newAgent(env, *s.(*settings), command.Host())
			if err != nil {
				return err
			}
			return a.manage(ctx)
		},
	}
}
