package cri

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	grpcstatus "google.golang.org/grpc/status"
	runtimev1 "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/tlspu/keel/core/wait"
)

const (
	// podName is the name of the pods of a check. They have no Pod in the API, so the kubelet stops
	// them within two seconds. That also cleans up after an agent that is killed.
	podName = "keel-health-check"

	// The container must have a log. When the kubelet collects a container, it deletes all that matches
	// the path of its log followed by "*". Without a path, that is /bin and whatever else it can in /.
	logDirectory = "/var/log/pods/kube-system_" + podName + "_0"
	logFile      = "version.log"

	removalTimeout = 10 * time.Second

	containerAttempts = 3
	pollInterval      = 50 * time.Millisecond
)

// errStopped means that the kubelet was faster than the check, or that the sandbox has exited by itself.
var errStopped = errors.New("the pod has stopped")

// errAborted is how a Go program crashes, but also how one ends as PID 1 if the kubelet stops it while it starts.
var errAborted = errors.New("its container exited with status 2")

// StartPod checks that the runtime runs a container in a new pod on the host's network, and that such a
// pod stays. It removes the pods.
//
// The container is keel version from the image of an agent, which every node has. It is left out
// if no agent runs in a pod, or if the kubelet keeps stopping the pod first.
func (r Runtime) StartPod(ctx context.Context) error {
	return r.call(func(client runtimev1.RuntimeServiceClient) error {
		if err := r.checkContainerRuns(ctx, client); err != nil {
			return err
		}

		// A sandbox that is about to exit can still run a container.
		return r.checkSandboxStays(ctx, client)
	})
}

func (r Runtime) checkContainerRuns(ctx context.Context, client runtimev1.RuntimeServiceClient) error {
	image, err := agentImage(ctx, client)
	if err != nil || image == "" {
		return err
	}

	aborts := 0

	for range containerAttempts {
		err := withPod(ctx, client, runtimev1.NamespaceMode_NODE, func(p pod) error {
			return r.runContainer(ctx, p, image)
		})

		if errors.Is(err, errAborted) {
			aborts++
		} else if !errors.Is(err, errStopped) {
			return err
		}
	}

	if aborts == containerAttempts {
		return errAborted
	}

	return nil
}

// agentImage returns the image of a running agent, or "".
func agentImage(ctx context.Context, client runtimev1.RuntimeServiceClient) (string, error) {
	pods, err := readyPods(ctx, client)
	if err != nil {
		return "", err
	}

	for _, p := range pods {
		if p.GetMetadata().GetNamespace() != ownNamespace() {
			continue
		}

		name := p.Labels["app.kubernetes.io/name"]
		if name != "keel-node-agent" && name != "keel-kata-agent" {
			continue
		}

		// Anyone who may create a pod in the namespace can copy the labels. Its image must not get more
		// from the check than admission has given it.
		sandbox, err := client.PodSandboxStatus(ctx, &runtimev1.PodSandboxStatusRequest{PodSandboxId: p.Id})
		if err != nil {
			return "", err
		}

		if sandbox.GetStatus().GetLinux().GetNamespaces().GetOptions().GetNetwork() != runtimev1.NamespaceMode_NODE {
			continue
		}

		response, err := client.ListContainers(ctx, &runtimev1.ListContainersRequest{
			Filter: &runtimev1.ContainerFilter{
				PodSandboxId:  p.Id,
				State:         &runtimev1.ContainerStateValue{State: runtimev1.ContainerState_CONTAINER_RUNNING},
				LabelSelector: map[string]string{"io.kubernetes.container.name": "keel"},
			},
		})
		if err != nil {
			return "", err
		}

		if containers := response.GetContainers(); len(containers) > 0 {
			return containers[0].ImageRef, nil
		}
	}

	return "", nil
}

// ownNamespace returns the namespace of this process's pod, or "". A pod in another one may have
// copied the labels of an agent.
func ownNamespace() string {
	name, _ := os.ReadFile("/var/run/secrets/kubernetes.io/serviceaccount/namespace")
	return strings.TrimSpace(string(name))
}

// cgroupParents returns the parents to try for a pod. A runtime rejects one in the form of the wrong
// cgroup driver, and so do all pods if it disagrees with the kubelet. The cgroup of this process
// shows the kubelet's driver if it runs in a pod.
func cgroupParents() []string {
	const (
		cgroupfs = "/"
		systemd  = "system.slice"
	)

	own, _ := os.ReadFile("/proc/self/cgroup") // without it, both are tried

	switch {
	case strings.Contains(string(own), "kubepods.slice/"):
		return []string{systemd}
	case strings.Contains(string(own), "/kubepods/"):
		return []string{cgroupfs}
	}

	return []string{systemd, cgroupfs}
}

// pod is a running sandbox.
type pod struct {
	client runtimev1.RuntimeServiceClient
	id     string
	config *runtimev1.PodSandboxConfig
}

// withPod runs a sandbox for the duration of f.
func withPod(
	ctx context.Context,
	client runtimev1.RuntimeServiceClient,
	network runtimev1.NamespaceMode,
	f func(pod) error,
) (err error) {
	for _, parent := range cgroupParents() {
		p := pod{client: client, config: podConfig(network, parent)}

		var response *runtimev1.RunPodSandboxResponse

		response, err = client.RunPodSandbox(ctx, &runtimev1.RunPodSandboxRequest{Config: p.config})
		if err == nil {
			p.id = response.PodSandboxId
			err = f(p)
			p.remove(ctx)

			return err
		}
	}

	return err
}

func podConfig(network runtimev1.NamespaceMode, cgroupParent string) *runtimev1.PodSandboxConfig {
	metadata := &runtimev1.PodSandboxMetadata{
		Name:      podName,
		Namespace: "kube-system",
		Uid:       strings.ToLower(rand.Text()),
	}

	config := &runtimev1.PodSandboxConfig{
		Metadata:     metadata,
		LogDirectory: logDirectory,
		DnsConfig:    &runtimev1.DNSConfig{Servers: []string{"127.0.0.1"}},
		Labels: map[string]string{ // by which the kubelet collects garbage
			"io.kubernetes.pod.name":      metadata.Name,
			"io.kubernetes.pod.namespace": metadata.Namespace,
			"io.kubernetes.pod.uid":       metadata.Uid,
		},
		Linux: &runtimev1.LinuxPodSandboxConfig{
			CgroupParent: cgroupParent,
			SecurityContext: &runtimev1.LinuxSandboxSecurityContext{
				NamespaceOptions: &runtimev1.NamespaceOption{Network: network, Pid: runtimev1.NamespaceMode_CONTAINER},
			},
		},
	}

	if network == runtimev1.NamespaceMode_POD {
		config.Hostname = podName
	}

	return config
}

// remove ignores errors, because the kubelet removes whatever is left.
func (p pod) remove(ctx context.Context) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), removalTimeout)
	defer cancel()

	_, _ = p.client.StopPodSandbox(ctx, &runtimev1.StopPodSandboxRequest{PodSandboxId: p.id})
	_, _ = p.client.RemovePodSandbox(ctx, &runtimev1.RemovePodSandboxRequest{PodSandboxId: p.id})
}

// checkRunning returns errStopped if the sandbox no longer runs.
func (p pod) checkRunning(ctx context.Context) error {
	response, err := p.client.PodSandboxStatus(ctx, &runtimev1.PodSandboxStatusRequest{PodSandboxId: p.id})

	collected := grpcstatus.Code(err) == codes.NotFound
	exited := err == nil && response.GetStatus().GetState() != runtimev1.PodSandboxState_SANDBOX_READY

	if collected || exited {
		return errStopped
	}

	return err
}

// runContainer runs a container to its end.
func (r Runtime) runContainer(ctx context.Context, p pod, image string) error {
	pid, _ := p.processID(ctx) // the container then fails too

	err := p.startAndAwait(ctx, image)
	if err == nil || ctx.Err() != nil {
		return err
	}

	if errors.Is(r.checkAlive(ctx, p, pid), errStopped) {
		return errStopped
	}

	return err
}

func (p pod) startAndAwait(ctx context.Context, image string) error {
	created, err := p.client.CreateContainer(ctx, &runtimev1.CreateContainerRequest{
		PodSandboxId:  p.id,
		SandboxConfig: p.config,
		Config: &runtimev1.ContainerConfig{
			Metadata: &runtimev1.ContainerMetadata{Name: "version"},
			Image:    &runtimev1.ImageSpec{Image: image},
			Args:     []string{"version"},
			LogPath:  logFile,
			Labels:   p.config.Labels,
			Linux: &runtimev1.LinuxContainerConfig{
				SecurityContext: &runtimev1.LinuxContainerSecurityContext{
					NamespaceOptions: p.config.Linux.SecurityContext.NamespaceOptions,
					ReadonlyRootfs:   true,
				},
			},
		},
	})
	if err != nil {
		return err
	}

	id := created.ContainerId
	_, err = p.client.StartContainer(ctx, &runtimev1.StartContainerRequest{ContainerId: id})
	if err != nil {
		return err
	}

	return wait.Poll{Interval: pollInterval}.Until(ctx, func() (bool, error) {
		response, err := p.client.ContainerStatus(ctx, &runtimev1.ContainerStatusRequest{ContainerId: id})
		status := response.GetStatus()

		code := status.GetExitCode()
		switch {
		case err != nil, status.GetState() != runtimev1.ContainerState_CONTAINER_EXITED:
			return false, err
		case code == 0:
			return true, nil
		case (code == 137 || code == 143) && status.Reason != "OOMKilled": // SIGKILL, SIGTERM
			return false, errStopped
		case code == 2:
			return false, errAborted
		default:
			return false, fmt.Errorf("its container exited with status %d (%s)", code, status.Reason)
		}
	})
}
