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
	// IP is empty for a pod on the host's network, and for one whose process is unknown.
	IP string
	// Process is its directory in /proc.
	Process string
}

// Network returns the pod's network.
func (s Sandbox) Network() netprobe.Network { return netprobe.Network(s.Process + "/ns/net") }

// Ports returns the TCP ports on which the pod listens on all its addresses. See proc_net_tcp in the
// kernel's documentation.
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

// firstLines reads the start of a socket table, where the listeners are. The pod may be gone.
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

// Sandboxes returns the pods whose UID wanted accepts, oldest first.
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
	response, _ := client.PodSandboxStatus(ctx, request) // it may have just ended

	// The CRI does not require it, but containerd and CRI-O report it.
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
