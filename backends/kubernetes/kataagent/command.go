package kataagent

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/core/daemon"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
	"github.com/tlspu/keel/core/service/systemd"
)

// settings configures the agent. The aliases and environment variables match 5-Spot's agent.
type settings struct {
	NodeName    string `flag:"node-name" env:"NODE_NAME" usage:"name of the Node that this process runs on"`
	HostRoot    string `flag:"host-root" env:"HOST_ROOT" usage:"where the host's root directory is mounted; only etc/k0s is needed"`
	SystemRoot  string `flag:"system-root" usage:"where the host's entire file system is mounted; needed for containerd's socket and for rollouts"`
	Poll        int    `flag:"poll-interval-secs" env:"POLL_INTERVAL_SECS" usage:"seconds between reads of the ConfigMap or Secret"`
	MetricsAddr string `flag:"metrics-addr" alias:"metrics-port" env:"METRICS_PORT" usage:"address for /metrics; a port is enough; 0 disables it"`
	HealthAddr  string `flag:"health-addr" usage:"address for /healthz and /readyz; 0 disables it"`

	MaxConnections int    `flag:"max-connections" usage:"connection limit of each TCP address"`
	Kubeconfig     string `flag:"kubeconfig" usage:"path to a kubeconfig; defaults to the in-cluster configuration"`
	Once           bool   `flag:"once" alias:"oneshot" env:"ONESHOT" usage:"reconcile once, print the result and exit"`
	DryRun         bool   `flag:"dry-run" usage:"show the planned changes without making them"`

	StabilityWindow time.Duration `flag:"stability-window" usage:"how long a started service must stay active"`
}

func (s settings) validate() error {
	const maxPoll = 24 * 60 * 60
	switch {
	case s.NodeName == "":
		return report.Invalid(errors.New("node-name is required: in a pod, set NODE_NAME from spec.nodeName"))
	case s.Poll < 0 || s.Poll > maxPoll:
		return report.Invalid(fmt.Errorf("poll-interval-secs must be between 0 and %d, got %d", maxPoll, s.Poll))
	}

	return daemon.ValidateAddress("metrics-addr", s.metricsAddr())
}

// metricsAddr expands a bare port, as given to --metrics-port, into a listen address.
func (s settings) metricsAddr() string {
	if port, err := strconv.Atoi(s.MetricsAddr); err == nil && port != 0 {
		return ":" + s.MetricsAddr
	}
	return s.MetricsAddr
}

// Command returns the kata-agent subcommand.
func Command() plugin.Command {
	return plugin.Command{
		Name:    "kata-agent",
		Summary: "deliver Kata Containers configuration to a k0s node",
		Long: `Write one key of a ConfigMap or Secret to /etc/k0s/containerd.d/kata.toml, and
restart k0s when the content changes. keel controlplane selects the object, the
key and the service with the Node annotation 5spot.finos.org/kata-config-ref.

The agent reverts manual edits of the file without a restart. It records each
restart on the Node first, so the restart happens exactly once even if it kills
the agent. When the annotation is removed, the agent deletes the file, and then
the Node label that scheduled the agent's pod.

If the KataConfig has spec.rollout, the agent waits for an update slot before it
writes new content. It rolls the content back unless the node passes the same
health checks as for a NodeConfig.`,
		Example: `  # In a privileged pod on the Node worker-1, with the host mounted at /host,
  # run the agent
  keel kata-agent --node-name worker-1

  # As root on the Node worker-1, with the kubeconfig admin.conf,
  # preview the changes
  keel kata-agent --node-name worker-1 --host-root / --kubeconfig admin.conf --once --dry-run`,
		LogFormat: "json",
		Settings: func() any {
			return &settings{
				HostRoot:        "/host",
				SystemRoot:      "/proc/1/root",
				Poll:            30,
				StabilityWindow: systemd.DefaultWindow,
				MetricsAddr:     ":8080",
				HealthAddr:      ":8081",
				MaxConnections:  daemon.DefaultMaxConnections,
			}
		},
		Run: func(ctx context.Context, env plugin.Env, s any) error {
			a, err := newAgent(env, *s.(*settings), command.Host())
			if err != nil {
				return err
			}

			return a.start(ctx)
		},
	}
}
