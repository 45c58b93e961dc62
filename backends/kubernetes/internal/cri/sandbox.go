package cri

import (
	"context"
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	runtimev1 "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/tlspu/keel/core/wait"
)

const (
	// A sandbox counts as stable once it has been idle for minIdleTime. That cannot be much longer,
	// because the kubelet looks for unknown pods every two seconds. A busy node only makes it slower.
	minIdleTime     = 750 * time.Millisecond
	sandboxAttempts = 5
)

// checkSandboxStays tells a sandbox that exits by itself from one that the kubelet stops.
func (r Runtime) checkSandboxStays(ctx context.Context, client runtimev1.RuntimeServiceClient) error {
	for range sandboxAttempts {
		err := withPod(ctx, client, runtimev1.NamespaceMode_NODE, func(p pod) error { return r.awaitIdle(ctx, p) })
		if !errors.Is(err, errStopped) {
			return err
		}
	}

	return errors.New("its sandbox exits at once: check the runtime's sandbox image")
}

// awaitIdle returns once a sandbox has been idle for minIdleTime. Its age would prove nothing: on a
// busy node, a program can take seconds to start and fail.
//
// It returns errStopped as soon as the sandbox has stopped, so that the next attempt has all the time
// until the kubelet looks again.
func (r Runtime) awaitIdle(ctx context.Context, p pod) error {
	pid, err := p.processID(ctx)
	if err != nil {
		return errStopped // containerd asks the sandbox's shim, which exits with it
	}

	watch := wait.Poll{Interval: pollInterval, Timeout: minIdleTime}

	for {
		err := watch.Until(ctx, func() (bool, error) {
			// In this order, a process that has just exited does not pass for an idle one.
			busy := r.isBusy(pid)
			return busy, r.checkAlive(ctx, p, pid)
		})

		switch {
		case errors.Is(err, wait.ErrTimeout):
			return nil
		case err != nil:
			return err
		}

		if err := wait.Sleep(ctx, pollInterval); err != nil {
			return err
		}
	}
}

// checkAlive returns errStopped if a sandbox has ended. On a busy node, the runtime calls it ready for
// seconds longer, so its process is checked too.
func (r Runtime) checkAlive(ctx context.Context, p pod, pid int) error {
	err := p.checkRunning(ctx)
	if r.hasEnded(pid) {
		return errStopped
	}

	return err
}

// processID returns the host's ID of the sandbox's process, or 0. The CRI does not require it, but
// containerd and CRI-O report it.
func (p pod) processID(ctx context.Context) (int, error) {
	request := &runtimev1.PodSandboxStatusRequest{PodSandboxId: p.id, Verbose: true}

	response, err := p.client.PodSandboxStatus(ctx, request)
	if err != nil {
		return 0, err
	}

	return processIDOf(response), nil
}

func processIDOf(response *runtimev1.PodSandboxStatusResponse) int {
	var info struct {
		PID int `json:"pid"`
	}

	_ = json.Unmarshal([]byte(response.GetInfo()["info"]), &info)

	return info.PID
}

// isBusy reports whether a thread of a process is running, or waits for a CPU or a disk. See the
// states in proc_pid_stat(5).
func (r Runtime) isBusy(pid int) bool {
	threads, _ := filepath.Glob(filepath.Join(r.Root, "proc", strconv.Itoa(pid), "task/*/stat"))

	return slices.ContainsFunc(threads, func(file string) bool {
		stat, _ := os.ReadFile(file) // the thread may have ended
		afterName := string(stat)[strings.LastIndex(string(stat), ")")+1:]

		return strings.HasPrefix(afterName, " R") || strings.HasPrefix(afterName, " D")
	})
}

// hasEnded reports whether a process of the host is known to have left its namespaces.
func (r Runtime) hasEnded(pid int) bool {
	namespace := func(pid int) error {
		_, err := os.Readlink(filepath.Join(r.Root, "proc", strconv.Itoa(pid), "ns/ipc"))
		return err
	}

	return pid != 0 && namespace(1) == nil && errors.Is(namespace(pid), os.ErrNotExist)
}
