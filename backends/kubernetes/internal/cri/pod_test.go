package cri

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"google.golang.org/grpc"
	v1 "k8s.io/cri-api/pkg/apis/runtime/v1"
)

// fakeRuntime runs an agent. The containers that it starts exit with exitCode.
type fakeRuntime struct {
	v1.UnimplementedRuntimeServiceServer
	exitCode int32
	// sandboxState is that of all sandboxes, and agentNetwork the network of the pod with an agent's labels.
	sandboxState v1.PodSandboxState
	agentNetwork v1.NamespaceMode
	// lifetime, if set, is how often a sandbox is asked for its status before it exits.
	lifetime int
	// startErr is the error of each container.
	startErr error

	asked     int
	logPaths  []string
	sandboxes int
}

func (*fakeRuntime) ListPodSandbox(context.Context, *v1.ListPodSandboxRequest) (*v1.ListPodSandboxResponse, error) {
	agent := &v1.PodSandbox{
		Metadata: &v1.PodSandboxMetadata{Namespace: ownNamespace()},
		Labels:   map[string]string{"app.kubernetes.io/name": "keel-node-agent"},
	}

	return &v1.ListPodSandboxResponse{Items: []*v1.PodSandbox{agent}}, nil
}

func (r *fakeRuntime) PodSandboxStatus(context.Context, *v1.PodSandboxStatusRequest) (*v1.PodSandboxStatusResponse, error) {
	namespaces := &v1.Namespace{Options: &v1.NamespaceOption{Network: r.agentNetwork}}
	status := &v1.PodSandboxStatus{
		State: r.sandboxState,
		Linux: &v1.LinuxPodSandboxStatus{Namespaces: namespaces},
	}

	r.asked++
	if r.lifetime > 0 && r.asked > r.lifetime {
		status.State = v1.PodSandboxState_SANDBOX_NOTREADY
	}

	return &v1.PodSandboxStatusResponse{Status: status, Info: map[string]string{"info": `{"pid": 7}`}}, nil
}

func (*fakeRuntime) ListContainers(context.Context, *v1.ListContainersRequest) (*v1.ListContainersResponse, error) {
	return &v1.ListContainersResponse{Containers: []*v1.Container{{ImageRef: "keel"}}}, nil
}

func (r *fakeRuntime) RunPodSandbox(context.Context, *v1.RunPodSandboxRequest) (*v1.RunPodSandboxResponse, error) {
	r.sandboxes++
	return &v1.RunPodSandboxResponse{}, nil
}

func (r *fakeRuntime) RemovePodSandbox(context.Context, *v1.RemovePodSandboxRequest) (*v1.RemovePodSandboxResponse, error) {
	r.sandboxes--
	return &v1.RemovePodSandboxResponse{}, nil
}

func (r *fakeRuntime) CreateContainer(_ context.Context, in *v1.CreateContainerRequest) (*v1.CreateContainerResponse, error) {
	path := "" // as in containerd
	if in.SandboxConfig.LogDirectory != "" && in.Config.LogPath != "" {
		path = filepath.Join(in.SandboxConfig.LogDirectory, in.Config.LogPath)
	}

	r.logPaths = append(r.logPaths, path)

	return &v1.CreateContainerResponse{}, nil
}

func (r *fakeRuntime) StartContainer(context.Context, *v1.StartContainerRequest) (*v1.StartContainerResponse, error) {
	return &v1.StartContainerResponse{}, r.startErr
}

func (r *fakeRuntime) ContainerStatus(context.Context, *v1.ContainerStatusRequest) (*v1.ContainerStatusResponse, error) {
	status := &v1.ContainerStatus{State: v1.ContainerState_CONTAINER_EXITED, ExitCode: r.exitCode, Reason: "Error"}
	return &v1.ContainerStatusResponse{Status: status}, nil
}

// serve returns the Runtime of a host with r, and the function that stops r.
func (r *fakeRuntime) serve(t *testing.T) (Runtime, func()) {
	t.Helper()

	root := t.TempDir()
	if err := os.Mkdir(root+"/run", 0o755); err != nil {
		t.Fatal(err)
	}

	listener, err := net.Listen("unix", root+"/run/cri-dockerd.sock")
	if err != nil {
		t.Fatal(err)
	}

	server := grpc.NewServer()
	v1.RegisterRuntimeServiceServer(server, r)

	go func() { _ = server.Serve(listener) }()

	return Runtime{Root: root}, server.GracefulStop
}

func TestStartPod(t *testing.T) {
	for exitCode, want := range map[int32]string{
		0:   "<nil>",
		1:   "its container exited with status 1 (Error)",
		137: "<nil>", // the kubelet has stopped it
	} {
		fake := &fakeRuntime{exitCode: exitCode, agentNetwork: v1.NamespaceMode_NODE}
		runtime, stop := fake.serve(t)

		err := runtime.StartPod(t.Context())
		stop()

		if fmt.Sprint(err) != want || fake.sandboxes != 0 || len(fake.logPaths) == 0 {
			t.Errorf("exit code %d: got %v, %d containers, and %d sandboxes left",
				exitCode, err, len(fake.logPaths), fake.sandboxes)
		}

		for _, path := range fake.logPaths {
			if !filepath.IsAbs(path) {
				t.Errorf("the kubelet would delete %s*", path)
			}
		}
	}
}

func TestStartPod_sandboxExits(t *testing.T) {
	// The container is killed with its sandbox, or ends before it.
	for _, exitCode := range []int32{137, 0} {
		fake := &fakeRuntime{
			exitCode:     exitCode,
			sandboxState: v1.PodSandboxState_SANDBOX_NOTREADY,
			agentNetwork: v1.NamespaceMode_NODE,
		}
		runtime, stop := fake.serve(t)

		err := runtime.StartPod(t.Context())
		stop()

		if !strings.Contains(fmt.Sprint(err), "sandbox exits at once") || fake.sandboxes != 0 {
			t.Errorf("exit code %d: got %v, and %d sandboxes left", exitCode, err, fake.sandboxes)
		}
	}
}

func TestStartPod_sandboxExitsAfterASlowStart(t *testing.T) {
	for state, want := range map[string]string{"R": "sandbox exits at once", "S": "<nil>"} {
		fake := &fakeRuntime{agentNetwork: v1.NamespaceMode_POD, lifetime: int(minIdleTime/pollInterval) + 10}
		runtime, stop := fake.serve(t)

		thread := runtime.Root + "/proc/7/task/9"
		if err := os.MkdirAll(thread, 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(thread+"/stat", []byte("9 (a) S) "+state+" 1"), 0o644); err != nil {
			t.Fatal(err)
		}

		err := runtime.StartPod(t.Context())
		stop()

		if !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("state %s: got %v", state, err)
		}
	}
}

func TestStartPod_ignoresAnUnprivilegedPodWithTheLabelsOfAnAgent(t *testing.T) {
	fake := &fakeRuntime{agentNetwork: v1.NamespaceMode_POD}
	runtime, stop := fake.serve(t)

	err := runtime.StartPod(t.Context())
	stop()

	if err != nil || len(fake.logPaths) > 0 {
		t.Errorf("got %v, and its image ran %d times", err, len(fake.logPaths))
	}
}

func TestStartPod_killedSandboxIsStillCalledReady(t *testing.T) {
	for processes, want := range map[string]string{"1": "<nil>", "1 7": "runc create failed", "": "runc create failed"} {
		fake := &fakeRuntime{agentNetwork: v1.NamespaceMode_NODE, startErr: errors.New("runc create failed")}
		runtime, stop := fake.serve(t)

		for pid := range strings.FieldsSeq(processes) {
			addProcess(t, runtime, pid)
		}

		err := runtime.call(func(client v1.RuntimeServiceClient) error {
			return runtime.checkContainerRuns(t.Context(), client)
		})
		stop()

		if !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("with the processes %q: got %v", processes, err)
		}
	}
}

func TestStartPod_exitedSandboxIsStillCalledReady(t *testing.T) {
	fake := &fakeRuntime{agentNetwork: v1.NamespaceMode_POD}
	runtime, stop := fake.serve(t)
	defer stop()

	addProcess(t, runtime, "1")

	if err := runtime.StartPod(t.Context()); !strings.Contains(fmt.Sprint(err), "sandbox exits at once") {
		t.Errorf("got %v", err)
	}
}

func addProcess(t *testing.T, runtime Runtime, pid string) {
	t.Helper()

	dir := filepath.Join(runtime.Root, "proc", pid, "ns")
	if err := errors.Join(os.MkdirAll(dir, 0o755), os.Symlink("ipc:[1]", dir+"/ipc")); err != nil {
		t.Fatal(err)
	}
}
