package update

import (
	"cmp"
	"context"
	"errors"
	"os"
	"path/filepath"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/types/known/emptypb"
	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/tlspu/keel/backends/kubernetes/internal/kubeclient"
)

// KubeChecks returns the checks for a Kubernetes node whose file system is at root.
func KubeChecks(client *kubeclient.Client, node, root string, now func() time.Time) []Check {
	lease := &leaseCheck{client: client, node: node, now: now}

	return []Check{
		{Name: "API server", Run: func(ctx context.Context, _ bool) error { return client.Dial(ctx) }},
		{Name: "Node", Run: func(ctx context.Context, _ bool) error { return nodeReady(ctx, client, node) }},
		{Name: "kubelet Lease", Run: lease.run},
		{Name: "container runtime", Run: func(ctx context.Context, _ bool) error { return runtimeServes(ctx, root) }},
	}
}

func nodeReady(ctx context.Context, client *kubeclient.Client, name string) error {
	var node corev1.Node
	if err := client.Get(ctx, types.NamespacedName{Name: name}, &node); err != nil {
		return err
	}

	for _, c := range node.Status.Conditions {
		if c.Type == corev1.NodeReady && c.Status == corev1.ConditionTrue {
			return nil
		}
		if c.Type == corev1.NodeReady {
			return errors.New("NotReady: " + c.Message)
		}
	}

	return errors.New("has no Ready condition")
}

// leaseCheck notices a silent kubelet long before its Node turns NotReady.
type leaseCheck struct {
	client *kubeclient.Client
	node   string
	now    func() time.Time
	first  time.Time // the first renewal time seen after the change
}

func (c *leaseCheck) run(ctx context.Context, applied bool) error {
	var lease coordinationv1.Lease
	err := c.client.Get(ctx, types.NamespacedName{Namespace: corev1.NamespaceNodeLease, Name: c.node}, &lease)
	if err != nil {
		return err
	}

	if lease.Spec.RenewTime == nil || lease.Spec.LeaseDurationSeconds == nil {
		return errors.New("was never renewed")
	}

	// The kubelet shares this clock, and renews after a quarter of the duration.
	renewed := lease.Spec.RenewTime.Time
	limit := time.Duration(*lease.Spec.LeaseDurationSeconds) * time.Second / 2

	if applied && c.first.IsZero() {
		c.first = renewed
	}

	switch {
	case c.now().Sub(renewed) > limit:
		return errors.New("the kubelet has stopped renewing it")
	case applied && renewed.Equal(c.first):
		return ErrUnconfirmed
	}

	return nil
}

// runtimeServes succeeds if a runtime serves the CRI on one of the usual sockets. The kubelet
// takes up to 40 s to report its loss, which is longer than the default minReadySeconds.
func runtimeServes(ctx context.Context, root string) error {
	err := errors.New("no CRI socket found in /run")

	sockets := []string{
		"containerd/containerd.sock", "crio/crio.sock", "k0s/containerd.sock",
		"k3s/containerd/containerd.sock", "cri-dockerd.sock",
	}
	for _, socket := range sockets {
		socket = filepath.Join(root, "run", socket)
		if _, missing := os.Stat(socket); missing != nil {
			continue
		}

		var conn *grpc.ClientConn
		conn, err = grpc.NewClient("unix://"+socket, grpc.WithTransportCredentials(insecure.NewCredentials()))
		if err != nil {
			return err
		}

		invokeErr := conn.Invoke(ctx, "/runtime.v1.RuntimeService/Version", &emptypb.Empty{}, &emptypb.Empty{})
		closeErr := conn.Close()

		err = cmp.Or(invokeErr, closeErr)
		if err == nil {
			break
		}
	}

	return err
}
