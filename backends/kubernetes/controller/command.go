package controller

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/go-logr/logr"
	"k8s.io/client-go/discovery"
	"k8s.io/client-go/rest"
	"k8s.io/klog/v2"
	ctrl "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/metrics"

	"github.com/tlspu/keel/backends/kubernetes/internal/kubeclient"
	"github.com/tlspu/keel/core/daemon"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
	"github.com/tlspu/keel/core/wait"
)

type settings struct {
	Kubeconfig     string `flag:"kubeconfig" usage:"path to a kubeconfig; defaults to the in-cluster configuration"`
	LeaseNamespace string `flag:"lease-namespace" usage:"namespace of the leader election Lease; defaults to the controller's namespace"`
	NodeName       string `flag:"node-name" usage:"name of the Node that this process runs on; empty outside the cluster"`
	MetricsAddr    string `flag:"metrics-addr" usage:"address for /metrics; 0 disables it"`
	HealthAddr     string `flag:"health-addr" usage:"address for /healthz and /readyz; 0 disables it"`

	RequireAgentPods bool `flag:"require-agent-pods" usage:"count a node as ready only while its agent has a ready Pod; node agents must run in the lease-namespace"`
}

// Command returns the controlplane subcommand of the kubernetes backend.
func Command() plugin.Command {
	return plugin.Command{
		Name:           "controlplane",
		DefaultBackend: "jail",
		Summary:        "run the cluster control plane",
		Long: `Run the cluster control plane. It delivers Kata Containers configuration to the Nodes
selected by KataConfigs and 5-Spot ScheduledMachines, coordinates the rollouts of
NodeConfigs, and aggregates their per-node results into their status.

Replicas use leader election. A replica that loses its Lease exits.`,
		Example: `  # With the kubeconfig admin.conf, run the controller for a cluster that has
  # the CRDs of Keel and the namespace keel-system
  keel controlplane --backend kubernetes --kubeconfig admin.conf --lease-namespace keel-system`,
		Settings: func() any { return &settings{MetricsAddr: ":8080", HealthAddr: ":8081"} },
		Run: func(ctx context.Context, env plugin.Env, s any) error {
			return run(ctx, env, *s.(*settings))
		},
	}
}

func (s settings) validate() error {
	if s.LeaseNamespace == "" {
		return errors.New("lease-namespace is required because the controller's own namespace is unknown")
	}

	return errors.Join(
		daemon.ValidateAddress("metrics-addr", s.MetricsAddr),
		daemon.ValidateAddress("health-addr", s.HealthAddr),
	)
}

func run(ctx context.Context, env plugin.Env, s settings) error {
	config, namespace, err := kubeclient.LoadConfig(s.Kubeconfig)
	if err != nil {
		return &report.ExitError{Code: report.ExitUnreadable, Err: err}
	}

	config.UserAgent = component + "/" + env.Version
	config.QPS = clientQPS
	config.Burst = clientBurst

	s.LeaseNamespace = cmp.Or(s.LeaseNamespace, namespace)
	if err := s.validate(); err != nil {
		return report.Invalid(err)
	}

	log := logr.FromSlogHandler(env.Log.Handler())
	ctrl.SetLogger(log)
	klog.SetLogger(log)

	if s.Kubeconfig == "" {
		awaitAPIServer(ctx, config, env.Log)
	}

	gauge := newKataNodesGauge()
	metrics.Registry.MustRegister(gauge, newBuildInfo(env.Version))

	timing := Timing{Now: env.Now, PollInterval: pollInterval, AgentTimeout: agentTimeout}
	mgr, err := newManager(config, s, managerOptions(s), timing, gauge)
	if err != nil {
		return err
	}

	metrics.Registry.MustRegister(newRolloutCollector(ctx, mgr))
	env.Log.Info("starting manager", "health-addr", s.HealthAddr, "metrics-addr", s.MetricsAddr)
	return mgr.Start(ctx)
}

// awaitAPIServer waits up to 90 seconds for the API server to become ready. Without this wait, the controller would
// exit again and again while the only API server restarts, and the kubelet's crash backoff would then keep the pod down
// for minutes. If the API server is still not ready afterwards, the manager reports the error.
func awaitAPIServer(ctx context.Context, config *rest.Config, log *slog.Logger) {
	const timeout = 90 * time.Second // shorter than the time that the liveness probe allows

	api, err := discovery.NewDiscoveryClientForConfig(config)
	if err != nil {
		return
	}

	var last error

	_ = wait.Poll{Interval: time.Second, Timeout: timeout}.Until(ctx, func() (bool, error) {
		err := api.RESTClient().Get().AbsPath("/readyz").Timeout(5 * time.Second).Do(ctx).Error()
		kubeclient.LogChange(log, "readyz", last, err)
		last = err

		return err == nil, nil
	})
}
