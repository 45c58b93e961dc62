package nodeagent

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/kubernetes/nodeconfig"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
)

// Sources of NodeConfigs.
const (
	sourceKube = "kubernetes"
	sourceDir  = "dir"
)

// settings of the agent. Settings of one source are refused with the other.
type settings struct {
	Source string `flag:"source" enum:"kubernetes|dir" usage:"where NodeConfigs come from: the API server, or the files of a directory"`

	NodeName         string   `flag:"node-name" usage:"name of this machine's Node (kubernetes)"`
	Kubeconfig       string   `flag:"kubeconfig" usage:"kubeconfig for the API server, read once; none: the pod's credentials (kubernetes)"`
	SourceNamespaces []string `flag:"source-namespaces" usage:"namespaces with readable ConfigMaps and Secrets; none: the agent's own (kubernetes)"`
	Status           string   `flag:"status" enum:"map|node" usage:"where to write results: to each NodeConfig, or to one NodeState for the node; none: map (kubernetes)"`

	ConfigDir string `flag:"config-dir" usage:"directory of NodeConfig files; none: /etc/keel/nodeconfigs (dir)"`
	Facts     string `flag:"facts" usage:"file of facts that the host cannot know, for templates and selectors (dir)"`
	StateDir  string `flag:"state-dir" usage:"directory of this machine, not of host-root, for the status of each NodeConfig; none: /var/lib/keel/node-agent (dir)"`

	MetricsAddr string `flag:"metrics-addr" usage:"address for /metrics, 0: none; default: :8080 (kubernetes), none (dir)"`
	HealthAddr  string `flag:"health-addr" usage:"address for /healthz and /readyz, 0: none; default: :8081 (kubernetes), none (dir)"`

	HostRoot        string        `flag:"host-root" usage:"directory of the machine's root file system; / is this machine"`
	ExecMode        string        `flag:"exec-mode" enum:"auto|direct|chroot|nsenter" usage:"how commands reach the machine"`
	DefaultInterval time.Duration `flag:"default-interval" usage:"time between two runs of a NodeConfig without interval"`
	FactsInterval   time.Duration `flag:"facts-interval" usage:"time between two collections of facts"`
	LockTimeout     time.Duration `flag:"lock-timeout" usage:"maximum wait of a run for another run of keel on the machine"`
	Once            bool          `flag:"once" usage:"reconcile every NodeConfig once, print a line for each, and exit"`
	DryRun          bool          `flag:"dry-run" usage:"write nothing, and log what would be done"`
}

// complete fills in the defaults of the source. It refuses settings that would have no
// effect.
func (s *settings) complete() error {
	var idle []string
	if s.Source == sourceDir {
		idle = given(map[string]bool{
			"node-name": s.NodeName != "", "kubeconfig": s.Kubeconfig != "",
			"source-namespaces": len(s.SourceNamespaces) > 0, "status": s.Status != "",
		})
		s.ConfigDir = cmp.Or(s.ConfigDir, "/etc/keel/nodeconfigs")
		s.StateDir = cmp.Or(s.StateDir, nodeconfig.AgentState)
	} else {
		idle = given(map[string]bool{"config-dir": s.ConfigDir != "", "facts": s.Facts != "", "state-dir": s.StateDir != ""})
		s.Status = cmp.Or(s.Status, "map")
		s.MetricsAddr, s.HealthAddr = cmp.Or(s.MetricsAddr, ":8080"), cmp.Or(s.HealthAddr, ":8081")
	}
	switch {
	case len(idle) > 0:
		return invalid("%s: has no effect with source=%s: leave it out, or set another source", strings.Join(idle, ", "), s.Source)
	case s.Source == sourceKube && s.NodeName == "":
		return invalid("node-name: is missing: give the name of this machine's Node; a pod has it from spec.nodeName")
	case slices.ContainsFunc(s.SourceNamespaces, notNamespace):
		i := slices.IndexFunc(s.SourceNamespaces, notNamespace)
		return invalid("source-namespaces: %q is not a valid namespace: name each namespace, there is no wildcard", s.SourceNamespaces[i])
	case s.DefaultInterval < v1alpha1.MinInterval:
		return invalid("default-interval: %w", v1alpha1.CheckInterval(s.DefaultInterval))
	}
	return nil
}

// notNamespace reports whether a name is invalid for a namespace.
func notNamespace(name string) bool { return len(validation.IsDNS1123Label(name)) > 0 }

// given lists the settings that are set.
func given(settings map[string]bool) (names []string) {
	for name, is := range settings {
		if is {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

func invalid(format string, args ...any) error {
	return &report.ExitError{Code: report.ExitInvalid, Err: fmt.Errorf(format, args...)}
}

// Machine returns the root to manage.
func (s *settings) Host() (root, execMode string) { return s.HostRoot, s.ExecMode }

// Command returns the subcommand node-agent.
func Command() plugin.Command {
	return plugin.Command{
		Name:    "node-agent",
		Summary: "manage a machine as NodeConfigs say",
		Long: `Manage a machine according to NodeConfigs until the agent is stopped. They come from
an API server, for the host of a Kubernetes node, or from the files of a directory.

Keel reconciles new and edited NodeConfigs at once. Those of an API server may wait up
to a minute, so that not all nodes begin together. Keel reconciles each NodeConfig
again after its interval, and after a failure it retries with back-off.

After SIGTERM or Ctrl-C Keel completes the current step. With --once it reconciles
every NodeConfig once and prints a line for each. The exit code has the result.`,
		Example: "  keel node-agent --node-name worker-1\n" +
			"  keel node-agent --source=dir --config-dir /etc/keel/nodeconfigs --host-root /\n" +
			"  keel node-agent --source=dir --config-dir nodeconfigs --state-dir state --host-root root --once --dry-run",
		Settings: func() any {
			return &settings{
				Source: sourceKube, HostRoot: "/host", ExecMode: "auto", FactsInterval: 5 * time.Minute,
				DefaultInterval: v1alpha1.DefaultInterval, LockTimeout: 5 * time.Minute,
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
