package nodeagent

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/nodeconfig"
	"github.com/tlspu/keel/core/daemon"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
	"github.com/tlspu/keel/core/service/systemd"
)

// Values of --source.
const (
	sourceKube = "kubernetes"
	sourceDir  = "dir"
)

// settings holds the flags of keel node-agent.
type settings struct {
	Source string `flag:"source" enum:"kubernetes|dir" usage:"where to read NodeConfigs from"`

	NodeName         string   `flag:"node-name" usage:"name of the Node that this process runs on (kubernetes)"`
	Kubeconfig       string   `flag:"kubeconfig" usage:"path to a kubeconfig; defaults to the in-cluster configuration (kubernetes)"`
	SourceNamespaces []string `flag:"source-namespaces" usage:"namespaces to read ConfigMaps and Secrets from; defaults to the agent's own (kubernetes)"`
	Status           string   `flag:"status" enum:"map|node" usage:"write results to each NodeConfig (map, the default) or to one NodeState per node (kubernetes)"`

	ConfigDir string `flag:"config-dir" usage:"directory of NodeConfig files; defaults to /etc/keel/nodeconfigs (dir)"`
	Facts     string `flag:"facts" usage:"file with additional facts; for templates and selectors; defaults to /etc/keel/facts.yaml of the host (dir)"`
	StateDir  string `flag:"state-dir" usage:"directory for the state of the daemon; holds status files, and is not relative to host-root; defaults to /var/lib/keel/node-agent (dir)"`

	MetricsAddr string `flag:"metrics-addr" usage:"address for /metrics; 0 disables it; defaults to :8080 (kubernetes) or 0 (dir)"`
	HealthAddr  string `flag:"health-addr" usage:"address for /healthz and /readyz; 0 disables it; defaults to :8081 (kubernetes) or 0 (dir)"`

	MaxConnections int `flag:"max-connections" usage:"connection limit of each TCP address"`

	HostRoot        string        `flag:"host-root" usage:"where the host's root directory is mounted"`
	ExecMode        string        `flag:"exec-mode" enum:"auto|direct|chroot|nsenter" usage:"how to run commands on the host"`
	DefaultInterval time.Duration `flag:"default-interval" usage:"reconciliation interval for NodeConfigs without spec.interval"`
	FactsInterval   time.Duration `flag:"facts-interval" usage:"how often to collect facts"`
	StabilityWindow time.Duration `flag:"stability-window" usage:"how long a started service must stay active"`
	LockTimeout     time.Duration `flag:"lock-timeout" usage:"how long to wait for the host lock; 0 fails immediately"`
	Once            bool          `flag:"once" usage:"reconcile once, print the result and exit"`
	DryRun          bool          `flag:"dry-run" usage:"show the planned changes without making them"`
}

// complete applies source-specific defaults and rejects flags that belong to the other
// source.
func (s *settings) complete() error {
	var idle []string
	if s.Source == sourceDir {
		idle = setFlags(map[string]bool{
			"node-name":         s.NodeName != "",
			"kubeconfig":        s.Kubeconfig != "",
			"source-namespaces": len(s.SourceNamespaces) > 0,
			"status":            s.Status != "",
		})

		s.ConfigDir = cmp.Or(s.ConfigDir, "/etc/keel/nodeconfigs")
		s.StateDir = cmp.Or(s.StateDir, nodeconfig.AgentState)
	} else {
		idle = setFlags(map[string]bool{
			"config-dir": s.ConfigDir != "",
			"facts":      s.Facts != "",
			"state-dir":  s.StateDir != "",
		})

		s.Status = cmp.Or(s.Status, "map")
		s.MetricsAddr = cmp.Or(s.MetricsAddr, ":8080")
		s.HealthAddr = cmp.Or(s.HealthAddr, ":8081")
	}

	switch {
	case len(idle) > 0:
		return invalid("%s: has no effect with source=%s: remove it or change --source",
			strings.Join(idle, ", "), s.Source)
	case s.Source == sourceKube && s.NodeName == "":
		return invalid("node-name: is required: set it to this host's Node name (spec.nodeName in a pod)")
	case slices.ContainsFunc(s.SourceNamespaces, notNamespace):
		i := slices.IndexFunc(s.SourceNamespaces, notNamespace)
		return invalid(
			"source-namespaces: %q is not a valid namespace: wildcards are not supported; list each namespace",
			s.SourceNamespaces[i])
	case s.DefaultInterval < v1alpha1.MinInterval:
		return invalid("default-interval: %w", v1alpha1.CheckInterval(s.DefaultInterval))
	}

	return nil
}

func notNamespace(name string) bool { return len(validation.IsDNS1123Label(name)) > 0 }

// setFlags returns the sorted names of the flags that are set.
func setFlags(settings map[string]bool) (names []string) {
	for name, is := range settings {
		if is {
			names = append(names, name)
		}
	}

	slices.Sort(names)
	return names
}

func invalid(format string, args ...any) error {
	return report.Exitf(report.ExitInvalid, format, args...)
}

// Host returns the root to manage.
func (s *settings) Host() (root, execMode string) { return s.HostRoot, s.ExecMode }

// Command returns the node-agent command.
func Command() plugin.Command {
	return plugin.Command{
		Name:    "node-agent",
		Summary: "reconcile a host against NodeConfigs",
		Long: `Continuously reconcile a host against NodeConfigs from a Kubernetes API server
or a directory.

The agent applies a NodeConfig when it is created or edited, and again at its
interval. After a failure, the agent retries with increasing delays. In a
cluster, the nodes stagger their runs, so a change can take up to a minute to
start on all of them.

On SIGTERM or Ctrl-C the agent finishes the current step and exits. With
--once, the agent reconciles every NodeConfig once and reports the result in its
exit code.`,
		Example: `  # In a privileged pod on the Node worker-1, with the host mounted at /host,
  # run the agent
  keel node-agent --node-name worker-1

  # As root, continuously apply the NodeConfigs in /etc/keel/nodeconfigs
  keel node-agent --source=dir --config-dir /etc/keel/nodeconfigs --host-root /

  # Preview what the NodeConfigs in ./nodeconfigs would change in the existing
  # directory ./root
  keel node-agent --source=dir --config-dir nodeconfigs --state-dir state --host-root root --once --dry-run`,
		Settings: func() any {
			return &settings{
				Source:          sourceKube,
				HostRoot:        "/host",
				ExecMode:        "auto",
				FactsInterval:   5 * time.Minute,
				MaxConnections:  daemon.DefaultMaxConnections,
				DefaultInterval: v1alpha1.DefaultInterval,
				LockTimeout:     5 * time.Minute,
				StabilityWindow: systemd.DefaultWindow,
			}
		},
		Run: func(ctx context.Context, env plugin.Env, s any) error {
			a, err := newAgent(ctx, env, *s.(*settings))
			if err != nil {
				return err
			}

			return errors.Join(a.run(ctx), a.close(ctx))
		},
	}
}
