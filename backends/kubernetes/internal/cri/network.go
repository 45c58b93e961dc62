package cri

import (
	"cmp"
	"context"
	"encoding/json"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	runtimev1 "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/tlspu/keel/backends/kubernetes/internal/netprobe"
)

// A Sandbox is a running pod.
type Sandbox struct {
	UID  string
	Name string // NAMESPACE/NAME
	// IP is the pod's address. It is empty if the pod uses the host's network, or if its process is unknown.
	IP string
	// Process is the /proc directory of the sandbox's process.
	Process string
}

// Network returns the pod's network namespace.
func (s Sandbox) Network() netprobe.Network { return netprobe.Network(s.Process + "/ns/net") }

// Ports returns the TCP ports on which the pod listens on a wildcard address (0.0.0.0 or ::). For the format of the
// socket tables, see proc_net_tcp in the kernel's documentation.
func (s Sandbox) Ports() (ports []int) {
	const stateListen = "0A"

	for _, table := range []string{"tcp", "tcp6"} {
		for _, line := range firstLines(s.Process + "/net/" + table) {
			fields := strings.Fields(line)
			if len(fields) < 4 || fields[3] != stateListen {
				continue
			}

			address, hex, _ := strings.Cut(fields[1], ":")
			if port, err := strconv.ParseUint(hex, 16, 16); err == nil && strings.Trim(address, "0") == "" {
				ports = append(ports, int(port))
			}
		}
	}

	return ports
}

// firstLines returns the lines in the first 4 KiB of a socket table. The kernel lists the listening sockets first. The
// result is empty if the table cannot be read, which is normal for a pod that has just ended.
func firstLines(path string) []string {
	file, err := os.Open(path)
	if err != nil {
		return nil
	}
	defer file.Close() //nolint:errcheck // only read

	page := make([]byte, 4096)
	n, _ := file.Read(page)

	return strings.Split(string(page[:n]), "\n")
}

// Sandboxes returns the running pods, oldest first. It includes only the pods whose UID the given function accepts, and
// omits check Pods.
func (r Runtime) Sandboxes(ctx context.Context, wanted func(uid string) bool) (found []Sandbox, err error) {
	err = r.call(func(client runtimev1.RuntimeServiceClient) error {
		pods, err := readyPods(ctx, client)

		for _, pod := range pods {
			if wanted(pod.GetMetadata().GetUid()) {
				found = append(found, r.describe(ctx, client, pod))
			}
		}

		return cmp.Or(err, ctx.Err())
	})

	return found, err
}

func nameOf(pod *runtimev1.PodSandbox) string {
	return pod.GetMetadata().GetNamespace() + "/" + pod.GetMetadata().GetName()
}

func (r Runtime) describe(ctx context.Context, client runtimev1.RuntimeServiceClient, pod *runtimev1.PodSandbox) Sandbox {
	request := &runtimev1.PodSandboxStatusRequest{PodSandboxId: pod.Id, Verbose: true}
	response, _ := client.PodSandboxStatus(ctx, request) // the pod may have just ended

	// The CRI does not require the PID in the verbose status, but both containerd and CRI-O report it.
	var info struct {
		PID int `json:"pid"`
	}

	_ = json.Unmarshal([]byte(response.GetInfo()["info"]), &info)

	s := Sandbox{
		UID:     pod.GetMetadata().GetUid(),
		Name:    nameOf(pod),
		Process: filepath.Join(r.Root, "proc", strconv.Itoa(info.PID)),
	}

	status := response.GetStatus()
	if info.PID != 0 && status.GetLinux().GetNamespaces().GetOptions().GetNetwork() != runtimev1.NamespaceMode_NODE {
		s.IP = status.GetNetwork().GetIp()
	}

	return s
}
