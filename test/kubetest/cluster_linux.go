package kubetest

import (
	"bytes"
	"context"
	"crypto/x509"
	"crypto/x509/pkix"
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

	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/rest"

	"github.com/tlspu/keel/test/machine"
	"github.com/tlspu/keel/test/parts"
)

const (
	// ControlPlaneIP is the address at which a Cluster's nodes reach the API server, on port 443.
	ControlPlaneIP = "10.77.0.1"
	// ServiceIP is the cluster IP of the kubernetes Service.
	ServiceIP = "10.0.0.1"
)

//go:embed node
var nodeFiles embed.FS

// Cluster is a complete Kubernetes cluster on a private network. The control plane runs in
// the switch's namespace, and each node is a host with systemd, containerd, runc, a kubelet and kube-proxy.
// CoreDNS and a registry run beside the control plane, so that they outlive any node.
//
// Nodes share this machine's kernel, and privileged pods can change it. Test only net.*
// sysctls there, and no kernel modules.
type Cluster struct {
	*Server
	Switch *machine.Switch
	Nodes  []*Node
	// DNS is CoreDNS for the cluster. Another one serves the nodes.
	DNS      *Daemon
	Registry *Registry

	added int // nodes, including those that a test has removed
}

// Node is a node of a Cluster.
type Node struct {
	*machine.Host
	Name string
	IP   string
}

// StartCluster starts a cluster for the duration of t, and waits until its nodes are Ready.
// They have the image busybox:stable.
func StartCluster(t testing.TB, nodes int) *Cluster {
	t.Helper()

	parts.Need(t, "etcd", "kube-apiserver", "kube-controller-manager", "kube-scheduler", "kubelet", "kubectl",
		"kube-proxy", "coredns", "node-root")

	c := &Cluster{Switch: machine.NewSwitch(t, ControlPlaneIP+"/24")}
	c.startControlPlane(t)
	c.startServices(t)

	for range nodes {
		c.AddNode(t)
	}

	for _, n := range c.Nodes {
		Await(t, n.Name+" is Ready", func() bool { return c.NodeReady(t, n) })
	}

	return c
}

func (c *Cluster) startControlPlane(t testing.TB) {
	t.Helper()

	s, err := newServer(t.TempDir(), Options{APIArgs: []string{
		"--bind-address=0.0.0.0", "--secure-port=443", "--advertise-address=" + ControlPlaneIP,
		"--enable-admission-plugins=NodeRestriction", "--kubelet-preferred-address-types=InternalIP",
	}})
	if err != nil {
		t.Fatal(err)
	}

	c.Server = s
	s.URL = "https://" + c.Switch.Forward(t, "127.0.0.1:443")
	s.etcd = "http://" + c.Switch.Forward(t, strings.TrimPrefix(s.etcd, "http://"))

	kubeconfig := c.internalKubeconfig(t, "admin", "system:masters")
	component := func(name string, args ...string) *Daemon {
		argv := []string{parts.Path(name), "--kubeconfig=" + kubeconfig, "--leader-elect=false", "--secure-port=0"}

		return &Daemon{
			argv:  append(argv, args...),
			log:   s.path(name + ".log"),
			ready: func(context.Context) error { return nil }, // starts while the nodes boot
		}
	}

	daemons := []*Daemon{
		s.Etcd,
		s.API,
		component("kube-scheduler"),
		component("kube-controller-manager", "--root-ca-file="+s.path("ca.crt"), "--use-service-account-credentials",
			"--flex-volume-plugin-dir="+s.path("flex"), "--node-monitor-period=2s", "--node-monitor-grace-period=20s"),
	}

	c.startOnSwitch(t, daemons...)
}

func (c *Cluster) startOnSwitch(t testing.TB, daemons ...*Daemon) {
	t.Helper()

	for _, d := range daemons {
		d.argv = c.Switch.Argv(d.argv...)
		t.Cleanup(d.Stop)

		if err := d.Start(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
}

// internalKubeconfig writes a kubeconfig for use on the cluster's network.
func (c *Cluster) internalKubeconfig(t testing.TB, user, group string) string {
	t.Helper()

	cert, key, err := c.ca.issue(&x509.Certificate{
		Subject:     pkix.Name{CommonName: user, Organization: []string{group}},
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth},
	})
	if err != nil {
		t.Fatal(err)
	}

	return c.Kubeconfig(t, &rest.Config{
		Host:            "https://" + ControlPlaneIP,
		TLSClientConfig: rest.TLSClientConfig{CAData: c.ca.pem, CertData: cert, KeyData: key},
	})
}

// AddNode boots a node and starts its kubelet. It does not wait for the Node to register.
// Its kubelet registers with the given taints, such as key:NoSchedule.
func (c *Cluster) AddNode(t testing.TB, taints ...string) *Node {
	t.Helper()

	c.added++
	index := c.added
	n := &Node{Name: fmt.Sprint("node-", index), IP: fmt.Sprint("10.77.0.", 10+index)}
	podCIDR := fmt.Sprintf("10.78.%d.0/24", index)

	n.Host = machine.Boot(t, machine.Options{
		Name:       n.Name,
		Root:       "node-root",
		Containers: true,
		Prepare:    func(root string) error { return c.installNode(t, n, podCIDR, root) },
	})

	c.Switch.Attach(t, n.Host, n.IP+"/24")
	c.Switch.IP(t, "route add "+podCIDR+" via "+n.IP)
	n.Exec(t, "ctr", "-n", "k8s.io", "images", "import", "/opt/busybox.tar")

	if len(taints) > 0 {
		addFlag := "s|^ExecStart=.*|& --register-with-taints=" + strings.Join(taints, ",") + "|"
		n.Exec(t, "sed", "-i", addFlag, "/etc/systemd/system/kubelet.service")
		n.Exec(t, "systemctl", "daemon-reload")
	}

	n.Exec(t, "systemctl", "enable", "--now", "kubelet", "kube-proxy")
	c.Nodes = append(c.Nodes, n)

	t.Cleanup(func() {
		if t.Failed() {
			argv := n.Argv("journalctl", "--no-pager", "--lines=10")
			out, _ := exec.Command(argv[0], argv[1:]...).CombinedOutput()
			t.Logf("journal of %s:\n%s", n.Name, out)
		}
	})

	return n
}

// installNode writes the kubelet and the configuration of a node into its root.
func (c *Cluster) installNode(t testing.TB, n *Node, podCIDR, root string) error {
	const cni = `{"cniVersion": "0.4.0", "name": "pods", "plugins": [{"type": "ptp",
	 "ipam": {"type": "host-local", "dataDir": "/run/cni-ipam", "subnet": %q, "routes": [{"dst": "0.0.0.0/0"}]}}]}`

	files, err := fs.Sub(nodeFiles, "node")
	if err != nil {
		return err
	}

	kubeconfig := c.internalKubeconfig(t, "system:node:"+n.Name, "system:nodes")
	hosts := fmt.Appendf(nil, "127.0.0.1 localhost\n%s %s\n", n.IP, n.Name)

	return errors.Join(
		os.Remove(root+"/etc/containerd/config.toml"),
		os.CopyFS(root, files),
		copyFile(parts.Path("kubelet"), root+"/usr/local/bin/kubelet", 0o755),
		copyFile(kubeconfig, root+"/etc/kubernetes/kubelet.conf", 0o600),
		copyFile(parts.Path("kube-proxy"), root+"/usr/local/bin/kube-proxy", 0o755),
		copyFile(c.internalKubeconfig(t, "system:kube-proxy", "proxies"), root+"/etc/kubernetes/kube-proxy.conf", 0o600),
		os.WriteFile(root+"/etc/resolv.conf", []byte("nameserver "+NameServerIP+"\n"), 0o644),
		os.WriteFile(root+"/etc/hosts", hosts, 0o644),
		os.MkdirAll(root+"/etc/cni/net.d", 0o755),
		os.WriteFile(root+"/etc/cni/net.d/10-pods.conflist", fmt.Appendf(nil, cni, podCIDR), 0o644),
	)
}

func copyFile(from, to string, mode fs.FileMode) error {
	data, err := os.ReadFile(from)
	if err != nil {
		return err
	}

	return os.WriteFile(to, data, mode)
}

// NodeReady reports whether the Node exists and is Ready.
func (c *Cluster) NodeReady(t testing.TB, n *Node) bool {
	t.Helper()
	var node corev1.Node
	err := c.Do(t.Context(), c.Admin(), http.MethodGet, "/api/v1/nodes/"+n.Name, nil, &node)

	status, ok := errors.AsType[*StatusError](err)
	if err != nil && (!ok || status.Code != http.StatusNotFound) {
		t.Fatal(err)
	}

	return slices.ContainsFunc(node.Status.Conditions, func(c corev1.NodeCondition) bool {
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
