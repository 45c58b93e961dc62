// Package cri asks a node's container runtime whether it works, which pods it runs, and to pull an image. It
// uses the Container Runtime Interface, as the kubelet does.
package cri

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
	runtimev1 "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/kubernetes/internal/kubelet"
	"github.com/tlspu/keel/core/service/systemd"
)

// maxMessageSize is the kubelet's limit for a response, in bytes.
const maxMessageSize = 16 << 20

// Runtime is the container runtime of the host at Root. Each method connects anew, because an
// update may restart the runtime or move its socket.
type Runtime struct {
	Root string
}

// socket returns the socket that the kubelet uses, or else the first of the usual ones.
func (r Runtime) socket() (string, error) {
	if settings, err := kubelet.Read(r.Root); err == nil {
		path := strings.TrimPrefix(settings.ContainerRuntimeEndpoint, "unix://")

		// /var/run is an absolute symlink, which would lead out of Root.
		if rest, ok := strings.CutPrefix(path, "/var/run/"); ok {
			path = "/run/" + rest
		}

		return filepath.Join(r.Root, path), nil
	}

	// Distributions come first, because Docker may have a second containerd. The runtime configuration of k0s
	// shows that it is the one even while its containerd is down.
	candidates := []struct {
		marker string
		socket string
	}{
		{"k0s/k0s.yaml", "k0s/containerd.sock"},
		{"k3s/containerd/containerd.sock", "k3s/containerd/containerd.sock"},
		{"crio/crio.sock", "crio/crio.sock"},
		{"cri-dockerd.sock", "cri-dockerd.sock"},
		{"containerd/containerd.sock", "containerd/containerd.sock"},
	}
	for _, c := range candidates {
		if _, err := os.Stat(filepath.Join(r.Root, "run", c.marker)); err == nil {
			return filepath.Join(r.Root, "run", c.socket), nil
		}
	}

	return "", errors.New("no CRI socket found in /run")
}

// call is connect for the runtime service.
func (r Runtime) call(f func(runtimev1.RuntimeServiceClient) error) error {
	return r.connect(func(conn *grpc.ClientConn) error { return f(runtimev1.NewRuntimeServiceClient(conn)) })
}

// connect connects to the runtime for the duration of f.
func (r Runtime) connect(f func(*grpc.ClientConn) error) error {
	socket, err := r.socket()
	if err != nil {
		return err
	}

	conn, err := grpc.NewClient("unix://"+socket,
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(maxMessageSize)),
	)
	if err != nil {
		return err
	}
	defer conn.Close() //nolint:errcheck // all responses have arrived

	err = f(conn)
	if s, ok := status.FromError(err); ok && err != nil {
		return errors.New(shorten(s.Message()))
	}

	return err
}

// shorten keeps the end of a runtime's message, where the cause is, and drops the IDs that differ
// with each attempt.
func shorten(message string) string {
	const limit = 300

	message = containerID.ReplaceAllString(message, "ID")
	if len(message) > limit {
		message = "…" + strings.ToValidUTF8(message[len(message)-limit:], "")
	}

	return message
}

var containerID = regexp.MustCompile(`[0-9a-f]{64}`)

// Serves returns nil if the runtime answers and calls itself ready.
func (r Runtime) Serves(ctx context.Context) error {
	return r.call(func(client runtimev1.RuntimeServiceClient) error {
		response, err := client.Status(ctx, &runtimev1.StatusRequest{})

		for _, c := range response.GetStatus().GetConditions() {
			if c.Type == runtimev1.RuntimeReady && !c.Status {
				return fmt.Errorf("it is not ready: %s", c.Message)
			}
		}

		return err
	})
}

// RunningPods counts the pods of the kubelet.
func (r Runtime) RunningPods(ctx context.Context) (count int64, err error) {
	err = r.call(func(client runtimev1.RuntimeServiceClient) error {
		pods, err := readyPods(ctx, client)
		count = int64(len(pods))

		return err
	})

	return count, err
}

// readyPods returns the pods other than check Pods, oldest first.
func readyPods(ctx context.Context, client runtimev1.RuntimeServiceClient) ([]*runtimev1.PodSandbox, error) {
	ready := &runtimev1.PodSandboxStateValue{State: runtimev1.PodSandboxState_SANDBOX_READY}
	request := &runtimev1.ListPodSandboxRequest{Filter: &runtimev1.PodSandboxFilter{State: ready}}
	response, err := client.ListPodSandbox(ctx, request)

	pods := slices.DeleteFunc(response.GetItems(), func(pod *runtimev1.PodSandbox) bool {
		return pod.Labels["app.kubernetes.io/name"] == v1alpha1.CheckPodName
	})

	slices.SortFunc(pods, func(a, b *runtimev1.PodSandbox) int { return cmp.Compare(a.CreatedAt, b.CreatedAt) })

	return pods, err
}

// startupError matches what containerd prints when it exits, and when it goes on without its CRI
// plugin. k0s wraps both in a line of its own, and then logs much else.
var startupError = regexp.MustCompile(`(?:^|msg=")(containerd: .*?|.*failed to load plugin.*\.cri.*?)(?:" component=.*)?$`)

// StartupError returns why the containerd of a unit does not serve, or "" if its log does not say.
func StartupError(ctx context.Context, client systemd.Client, unit string) string {
	return client.LastMatch(ctx, unit, startupError)
}
