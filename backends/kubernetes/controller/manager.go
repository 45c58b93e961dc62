package controller

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"log/slog"
	"os"
	"sync"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/kubernetes/internal/kubeclient"
	"github.com/tlspu/keel/core/daemon"
	"github.com/tlspu/keel/core/plugin"
	"github.com/tlspu/keel/core/report"
)

// leaseName is the name of the Lease, and of the component in Events.
const leaseName = "keel-controlplane"

// settings of the controller.
type settings struct {
	Kubeconfig     string `flag:"kubeconfig" usage:"kubeconfig for the API server; none: the pod's credentials"`
	LeaseNamespace string `flag:"lease-namespace" usage:"namespace of the Lease keel-controlplane; none: the controller's own"`
	MetricsAddr    string `flag:"metrics-addr" usage:"address for /metrics, 0: none"`
	HealthAddr     string `flag:"health-addr" usage:"address for /healthz and /readyz, 0: none"`
}

// Command returns the subcommand controlplane of the backend kubernetes.
func Command() plugin.Command {
	return plugin.Command{
		Name: "controlplane", DefaultBackend: "jail",
		Summary: "manage what concerns all nodes of a cluster",
		Long: `Manage what concerns all nodes of a cluster until the controller is stopped. It
delivers KataConfigs and the kata configurations of 5-Spot's ScheduledMachines, and
counts the nodes that have applied a NodeConfig.

Of several instances one leads, and the others wait for its Lease.`,
		Example:  "  keel controlplane --backend kubernetes --kubeconfig admin.conf",
		Settings: func() any { return &settings{MetricsAddr: ":8080", HealthAddr: ":8081"} },
		Run: func(ctx context.Context, env plugin.Env, s any) error {
			c, err := newController(env, *s.(*settings))
			if err != nil {
				return err
			}
			return c.run(ctx)
		},
	}
}

// A controller is one instance. What it knows of the cluster is in a site, which exists
// only while it leads.
type controller struct {
	settings settings
	env      plugin.Env
	client   *kubeclient.Client // for the Lease only, so that nothing delays it
	election *election
	metrics  *metrics
	health   daemon.Health
	times    times
}

// times are how long what may take.
type times struct {
	source time.Duration // between two reads of a source; the permission to watch all Secrets of a namespace is not needed
	status time.Duration // between two writes of a status, so that thousands of Nodes do not cause one each
	look   time.Duration // between two looks at what depends only on time
	agent  time.Duration // for an agent to write the file, restart the service or tear down; its own retries take at most 5 minutes
}

func newController(env plugin.Env, s settings) (*controller, error) {
	c := &controller{settings: s, env: env, metrics: newMetrics(env.Version), times: times{source: 30 * time.Second, status: 10 * time.Second, look: time.Minute, agent: 10 * time.Minute}}
	var err error
	if c.client, err = c.connect(); err != nil {
		return nil, &report.ExitError{Code: report.ExitUnreadable, Err: err}
	}
	namespace := cmp.Or(s.LeaseNamespace, c.client.Namespace)
	if namespace == "" {
		return nil, &report.ExitError{Code: report.ExitInvalid, Err: errors.New("lease-namespace: is missing: name the namespace for the Lease " + leaseName)}
	}
	host, err := os.Hostname()
	if err != nil {
		return nil, err
	}
	c.election = &election{
		leases: apiLeases{c.client, namespace, leaseName}, now: env.Now, log: env.Log,
		identity: host + "_" + rand.Text(), // a restarted container has the same host name
		waits:    func() { c.turn(time.Minute, c.client) },
	}
	return c, nil
}

// connect returns a client for the controller's own cluster. It sends nothing.
func (c *controller) connect() (*kubeclient.Client, error) {
	return kubeclient.Connect(c.settings.Kubeconfig, c.options(c.env.Log))
}

func (c *controller) options(log *slog.Logger) kubeclient.Options {
	return kubeclient.Options{Agent: leaseName + "/" + c.env.Version, Who: "controller", Scheme: scheme(), Rate: 100, Log: log}
}

// scheme has only the types that are followed.
func scheme() *runtime.Scheme {
	s := runtime.NewScheme()
	metav1.AddToGroupVersion(s, corev1.SchemeGroupVersion)
	s.AddKnownTypeWithName(corev1.SchemeGroupVersion.WithKind("Node"), &nodeObject{})
	s.AddKnownTypeWithName(corev1.SchemeGroupVersion.WithKind("NodeList"), &kubeclient.List[nodeObject, *nodeObject]{})
	metav1.AddToGroupVersion(s, v1alpha1.GroupVersion)
	s.AddKnownTypes(v1alpha1.GroupVersion, &v1alpha1.KataConfig{}, &v1alpha1.KataConfigList{},
		&v1alpha1.NodeConfig{}, &v1alpha1.NodeConfigList{}, &v1alpha1.NodeState{}, &v1alpha1.NodeStateList{})
	metav1.AddToGroupVersion(s, machineGroup())
	s.AddKnownTypeWithName(machineGroup().WithKind(machineKind), &machineObject{})
	s.AddKnownTypeWithName(machineGroup().WithKind(machineKind+"List"), &kubeclient.List[machineObject, *machineObject]{})
	metav1.AddToGroupVersion(s, coordinationv1.SchemeGroupVersion)
	return s
}

// run serves metrics and probes, and leads whenever it has the Lease, until ctx ends.
func (c *controller) run(ctx context.Context) error {
	server, err := daemon.Monitor(ctx, c.settings.MetricsAddr, c.settings.HealthAddr, c.metrics.handler(c.env.Log), c.health.Handler(c.env.Now), c.env.Log)
	if errors.Is(err, daemon.ErrAddress) {
		err = &report.ExitError{Code: report.ExitInvalid, Err: err}
	}
	if err != nil {
		return err
	}
	running, stop := context.WithCancel(ctx)
	defer stop()
	var failed error
	var serving sync.WaitGroup
	serving.Go(func() {
		failed = server.Serve(running)
		stop() // do not run without probes
	})
	c.election.run(running, c.lead)
	stop()
	serving.Wait()
	return failed
}

// turn records for the probes that the controller works, and whether it can reach its cluster.
func (c *controller) turn(within time.Duration, client *kubeclient.Client) {
	err := client.Err()
	c.health.Heartbeat(c.env.Now(), within)
	c.health.SetReady(err == nil, err)
}

// lead does the work of the only active instance until ctx ends.
func (c *controller) lead(ctx context.Context) {
	c.metrics.leading.Set(1)
	defer func() {
		c.metrics.leading.Set(0)
		c.metrics.nodes.Reset() // the next leader has them
	}()
	client, err := c.connect() // a new one: it has no errors of an earlier time
	if err != nil {
		c.env.Log.Error("the API server cannot be used", "err", err)
		return
	}
	s := c.newSite(client, c.env.Log)
	s.turn = func() { c.turn(5*runTimeout, client) }
	events := kubeclient.NewEventRecorder(client, corev1.EventSource{Component: leaseName, Host: c.election.identity}, func(o kubeclient.Outcome) { c.metrics.wrote("events", o) })
	var running sync.WaitGroup
	running.Go(func() { events.Run(ctx) })
	// One line for each kind of object that the controller looks after.
	s.parts = []part{
		newKataConfigs(ctx, s, events),
		newMachines(ctx, s, events),
		newNodeConfigs(ctx, s),
	}
	s.run(ctx)
	running.Wait()
}
