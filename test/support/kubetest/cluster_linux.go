package kubetest

import (
	"bytes"
	"embed"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"text/template"

	corev1 "k8s.io/api/core/v1"

	"github.com/tlspu/keel/test/support/await"
	"github.com/tlspu/keel/test/support/machine"
	"github.com/tlspu/keel/test/support/must"
	"github.com/tlspu/keel/test/support/parts"
)

const (
	// ControlPlaneIP is the address of a Cluster's switch, with the load balancer and the registry.
	ControlPlaneIP = "10.77.0.1"
	// APIPort is the port of the API servers and of their load balancer.
	APIPort = "6443"
	// APIEndpoint is the address of that load balancer.
	APIEndpoint = ControlPlaneIP + ":" + APIPort

	// containerdSetting names a directory with containerd and its shim, to use instead of Debian's.
	containerdSetting = "KEEL_TEST_CONTAINERD"
)

var (
	//go:embed node
	nodeFiles embed.FS
	//go:embed kubeadm.yaml
	kubeadmConfig string
)

// Cluster is a Kubernetes cluster that kubeadm has built on a private network. Each node is a host with systemd,
// containerd, runc and a kubelet. The first nodes run the control plane in static pods, and CoreDNS. A load
// balancer, a registry and a name server run outside the nodes.
//
// Nodes share this machine's kernel, and privileged pods can change it. Test only net.*
// sysctls there, and no kernel modules.
type Cluster struct {
	// Server is a client of the API. It has no Daemons and no audit log.
	*Server
	Switch   *machine.Switch
	Nodes    []*Node
	Registry *Registry

	version string
	added   int // nodes, including those that a test has removed
}

// Node is a node of a Cluster.
type Node struct {
	*machine.Host
	Name string
	IP   string
}

// StartCluster starts a cluster for the duration of t, and waits until its nodes are Ready and DNS works. The first
// controlPlanes of its nodes are the control plane. They keep kubeadm's taint, unless the cluster has no worker. All nodes
// have the image busybox:stable.
func StartCluster(t testing.TB, nodes, controlPlanes int) *Cluster {
	t.Helper()

	parts.Need(t, "kubeadm", "kube-apiserver", "kube-controller-manager", "kube-scheduler", "kubelet", "kubectl",
		"kube-proxy", "coredns", "node-root")

	dir := t.TempDir()
	ca, err := newAuthority(dir)
	must.NoError(t, err)

	c := &Cluster{Switch: machine.NewSwitch(t, ControlPlaneIP+"/24"), version: kubernetesVersion(t)}
	c.Server = &Server{URL: "https://" + c.Switch.Forward(t, APIEndpoint), dir: dir, ca: ca}

	c.startBalancer(t, controlPlanes)
	c.startServices(t)

	c.addNode(t, joiner{IsFirst: true, IsControlPlane: true})
	c.adaptCoreDNS(t)

	for i := 1; i < nodes; i++ {
		c.addNode(t, joiner{IsControlPlane: i < controlPlanes})
	}

	if nodes == controlPlanes { // as kubeadm's guide advises for a cluster without workers
		c.Kubectl(t, "", "taint", "nodes", "--all", "node-role.kubernetes.io/control-plane-")
	}

	for _, n := range c.Nodes {
		await.Until(t, n.Name+" is Ready", func() bool { return c.NodeReady(t, n) })
	}

	c.ScaleDNS(t, min(controlPlanes, 2))

	return c
}

// A joiner describes a new node to kubeadm.yaml.
type joiner struct {
	IsFirst        bool
	IsControlPlane bool
	Taints         []string
	IP             string
	Version        string
}

// AddNode boots a worker and joins it. It does not wait for the Node to be Ready.
// Its kubelet registers with the given taints, such as key:NoSchedule.
func (c *Cluster) AddNode(t testing.TB, taints ...string) *Node {
	t.Helper()

	return c.addNode(t, joiner{Taints: taints})
}

func (c *Cluster) addNode(t testing.TB, j joiner) *Node {
	t.Helper()

	n := c.boot(t)
	j.IP = n.IP
	j.Version = c.version

	var config strings.Builder

	must.NoError(t, template.Must(template.New("").Parse(kubeadmConfig)).Execute(&config, j))
	n.writeFile(t, "/etc/kubeadm.yaml", config.String())

	verb := "join"

	if j.IsFirst {
		verb = "init"
		n.copyKeys(t, c.dir, "ca.crt", "ca.key")
	} else if j.IsControlPlane {
		n.copyKeys(t, c.Nodes[0].Root()+pkiDir,
			"ca.crt", "ca.key", "sa.key", "sa.pub", "front-proxy-ca.crt", "front-proxy-ca.key", "etcd/ca.crt", "etcd/ca.key")
	}

	n.Exec(t, "kubeadm", verb, "--config=/etc/kubeadm.yaml")
	c.Nodes = append(c.Nodes, n)

	return n
}

const pkiDir = "/etc/kubernetes/pki"

func (n *Node) copyKeys(t testing.TB, from string, files ...string) {
	t.Helper()
	must.NoError(t, os.MkdirAll(n.Root()+pkiDir+"/etcd", 0o755))

	for _, file := range files {
		must.NoError(t, copyFile(from+"/"+file, n.Root()+pkiDir+"/"+file, 0o600))
	}
}

func nodeIP(index int) string { return fmt.Sprint("10.77.0.", 10+index) }

// boot returns a host that is ready for kubeadm.
func (c *Cluster) boot(t testing.TB) *Node {
	t.Helper()

	c.added++
	n := &Node{Name: fmt.Sprint("node-", c.added), IP: nodeIP(c.added)}
	podCIDR := fmt.Sprintf("10.78.%d.0/24", c.added)

	n.Host = machine.Boot(t, machine.Options{
		Name:       n.Name,
		Root:       "node-root",
		Containers: true,
		Prepare:    func(root string) error { return errors.Join(n.configure(root, podCIDR), installPrograms(root)) },
	})

	t.Cleanup(func() {
		if t.Failed() {
			argv := n.Argv("journalctl", "--no-pager", "--lines=10")
			out, _ := exec.Command(argv[0], argv[1:]...).CombinedOutput()
			t.Logf("journal of %s:\n%s", n.Name, out)
		}
	})

	c.Switch.Attach(t, n.Host, n.IP+"/24")
	c.Switch.IP(t, "route add "+podCIDR+" via "+n.IP)

	n.Exec(t, "ctr", "-n", "k8s.io", "images", "import", "/opt/busybox.tar")
	n.Exec(t, "systemctl", "enable", "kubelet")

	return n
}

// configure writes the configuration of a node into its root.
func (n *Node) configure(root, podCIDR string) error {
	const cni = `{"cniVersion": "0.4.0", "name": "pods", "plugins": [{"type": "ptp",
	 "ipam": {"type": "host-local", "dataDir": "/run/cni-ipam", "subnet": %q, "routes": [{"dst": "0.0.0.0/0"}]}}]}`

	files, err := fs.Sub(nodeFiles, "node")
	if err != nil {
		return err
	}

	return errors.Join(
		os.Remove(root+"/etc/containerd/config.toml"),
		os.Remove(root+"/etc/nftables.conf"),
		os.CopyFS(root, files),
		os.WriteFile(root+"/etc/resolv.conf", []byte("nameserver "+NameServerIP+"\n"), 0o644),
		os.WriteFile(root+"/etc/hosts", fmt.Appendf(nil, "127.0.0.1 localhost\n%s %s\n", n.IP, n.Name), 0o644),
		os.MkdirAll(root+"/etc/kubernetes/manifests", 0o755),
		os.MkdirAll(root+"/etc/cni/net.d", 0o755),
		os.WriteFile(root+"/etc/cni/net.d/10-pods.conflist", fmt.Appendf(nil, cni, podCIDR), 0o644),
	)
}

func installPrograms(root string) (err error) {
	for _, name := range []string{"kubelet", "kubeadm"} {
		err = errors.Join(err, copyFile(parts.Path(name), root+"/usr/local/bin/"+name, 0o755))
	}

	if dir := os.Getenv(containerdSetting); dir != "" {
		for _, name := range []string{"containerd", "containerd-shim-runc-v2"} {
			err = errors.Join(err, copyFile(dir+"/"+name, root+"/usr/bin/"+name, 0o755))
		}
	}

	return err
}

func copyFile(from, to string, mode fs.FileMode) error {
	data, err := os.ReadFile(from)
	if err != nil {
		return err
	}

	return os.WriteFile(to, data, mode)
}

// NodeReady reports whether the API server answers, and calls the Node Ready.
func (c *Cluster) NodeReady(t testing.TB, n *Node) bool {
	t.Helper()

	var node corev1.Node
	err := c.Do(t.Context(), c.Admin(), http.MethodGet, "/api/v1/nodes/"+n.Name, nil, &node)

	return err == nil && slices.ContainsFunc(node.Status.Conditions, func(c corev1.NodeCondition) bool {
		return c.Type == corev1.NodeReady && c.Status == corev1.ConditionTrue
	})
}

// LoadImage imports an OCI archive into the node's containerd under the given name.
func (n *Node) LoadImage(t testing.TB, archive []byte, name string) {
	t.Helper()
	argv := n.Argv("ctr", "-n", "k8s.io", "images", "import", "--index-name", name, "-")
	cmd := exec.CommandContext(t.Context(), argv[0], argv[1:]...)
	cmd.Stdin = bytes.NewReader(archive)

	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("import %s on %s: %v: %s", name, n.Name, err, out)
	}
}
