package cri

import (
	"context"
	"time"

	runtimev1 "k8s.io/cri-api/pkg/apis/runtime/v1"
)

// A StaticPod is a pod that the kubelet runs from a file.
type StaticPod struct {
	// Created is when the pod's sandbox was created. Editing the manifest file creates a new sandbox.
	Created time.Time
	// Containers maps each container name to the most recent run of that container.
	Containers map[string]Container
}

// A Container is one run of a container of a pod.
type Container struct {
	ID      string
	Created time.Time
	Running bool
	Exited  bool
}

// StaticPods returns the static pods that have a ready sandbox, by NAMESPACE/NAME. The kubelet appends the node's name
// to NAME, as in kube-system/etcd-node-1.
func (r Runtime) StaticPods(ctx context.Context) (map[string]StaticPod, error) {
	found := map[string]StaticPod{}

	return found, r.call(func(client runtimev1.RuntimeServiceClient) error {
		pods, err := readyPods(ctx, client)
		if err != nil {
			return err
		}

		for _, pod := range pods {
			if pod.Annotations["kubernetes.io/config.source"] != "file" {
				continue
			}

			containers, err := latestContainers(ctx, client, pod.Id)
			if err != nil {
				return err
			}

			found[nameOf(pod)] = StaticPod{Created: time.Unix(0, pod.CreatedAt), Containers: containers}
		}

		return nil
	})
}

func latestContainers(ctx context.Context, client runtimev1.RuntimeServiceClient, sandbox string) (map[string]Container, error) {
	request := &runtimev1.ListContainersRequest{Filter: &runtimev1.ContainerFilter{PodSandboxId: sandbox}}
	response, err := client.ListContainers(ctx, request)

	latest := map[string]Container{}

	for _, c := range response.GetContainers() {
		name := c.GetMetadata().GetName()

		if created := time.Unix(0, c.CreatedAt); created.After(latest[name].Created) {
			latest[name] = Container{
				ID:      c.Id,
				Created: created,
				Running: c.State == runtimev1.ContainerState_CONTAINER_RUNNING,
				Exited:  c.State == runtimev1.ContainerState_CONTAINER_EXITED,
			}
		}
	}

	return latest, err
}

// LogPath returns the path of a container's log file on the host, or "" if the path is unknown.
func (r Runtime) LogPath(ctx context.Context, id string) (path string) {
	_ = r.call(func(client runtimev1.RuntimeServiceClient) error {
		response, err := client.ContainerStatus(ctx, &runtimev1.ContainerStatusRequest{ContainerId: id})
		path = response.GetStatus().GetLogPath()

		return err
	})

	return path
}
