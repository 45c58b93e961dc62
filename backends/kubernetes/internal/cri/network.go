package cri

import (
	"cmp"
	"context"
	"os"
	"path/filepath"
	"slices"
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

// IsRunning reports whether the pod's process is still there. A runtime ends that before the pod's network.
func (s Sandbox) IsRunning() bool {
	_, err := os.Stat(string(s.Network()))
	return err == nil
}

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

// Sandboxes returns those pods of the kubelet whose UID wanted accepts, oldest first.
func (r Runtime) Sandboxes(ctx context.Context, wanted func(uid string) bool) (found []Sandbox, err error) {
	err = r.call(func(client runtimev1.RuntimeServiceClient) error {
		pods, err := readyPods(ctx, client)
		slices.SortFunc(pods, func(a, b *runtimev1.PodSandbox) int { return cmp.Compare(a.CreatedAt, b.CreatedAt) })

		for _, p := range pods {
			if p.GetMetadata().GetName() != podName && wanted(p.GetMetadata().GetUid()) {
				found = append(found, r.describe(ctx, pod{client: client, id: p.Id}, p.GetMetadata()))
			}
		}

		return cmp.Or(err, ctx.Err())
	})

	return found, err
}

func (r Runtime) describe(ctx context.Context, p pod, metadata *runtimev1.PodSandboxMetadata) Sandbox {
	request := &runtimev1.PodSandboxStatusRequest{PodSandboxId: p.id, Verbose: true}
	response, _ := p.client.PodSandboxStatus(ctx, request) // it may have just ended

	pid := processIDOf(response)
	s := Sandbox{
		UID:     metadata.GetUid(),
		Name:    metadata.GetNamespace() + "/" + metadata.GetName(),
		Process: filepath.Join(r.Root, "proc", strconv.Itoa(pid)),
	}

	status := response.GetStatus()
	if pid != 0 && status.GetLinux().GetNamespaces().GetOptions().GetNetwork() != runtimev1.NamespaceMode_NODE {
		s.IP = status.GetNetwork().GetIp()
	}

	return s
}

// WithNetworkedPod runs a pod with a network of its own for the duration of use, though the kubelet may stop
// it sooner. Network plugins that look a pod up in the API, such as Calico, reject it even on a healthy node.
func (r Runtime) WithNetworkedPod(ctx context.Context, use func(Sandbox)) error {
	return r.call(func(client runtimev1.RuntimeServiceClient) error {
		return withPod(ctx, client, runtimev1.NamespaceMode_POD, func(p pod) error {
			use(r.describe(ctx, p, p.config.Metadata))
			return nil
		})
	})
}
