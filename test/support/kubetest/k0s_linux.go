package kubetest

import (
	_ "embed" // for k0sStandIn
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/tlspu/keel/test/support/await"
)

// k0sSetting names a k0s binary to test with instead of the stand-in. Programs that it does not embed,
// such as containerd, are taken from its directory, or else from the node.
const k0sSetting = "KEEL_TEST_K0S"

//go:embed k0s.sh
var k0sStandIn string

// k0sUnit restarts like the unit of k0s install, and counts its starts.
const k0sUnit = `[Service]
ExecStartPre=/bin/sh -c 'echo start >>/run/k0s.starts'
ExecStart=%s
Restart=always
RestartSec=10
KillMode=process
Delegate=yes
`

// RunK0s replaces the containerd and the kubelet of a node with k0sworker.service, and waits until
// that runs them. It is real k0s if $KEEL_TEST_K0S is set. The node must be a worker.
func (c *Cluster) RunK0s(t testing.TB, n *Node) {
	t.Helper()

	binary := os.Getenv(k0sSetting)
	if binary == "" {
		n.RunK0sStandIn(t)
		return
	}

	programs, err := filepath.Glob(filepath.Join(filepath.Dir(binary), "containerd*"))
	if err != nil {
		t.Fatal(err)
	}

	n.Exec(t, "systemctl", "disable", "--now", "kubelet", "containerd")
	n.Exec(t, "sh", "-ec", `systemctl stop 'cri-containerd-*'
mkdir -p /var/lib/k0s/bin /var/lib/k0s/containerd /etc/k0s/containerd.d
mount --bind /var/lib/containerd /var/lib/k0s/containerd
cp /etc/kubernetes/kubelet.conf /var/lib/k0s`)

	for _, program := range append(programs, binary) {
		if err := copyFile(program, n.Root()+"/var/lib/k0s/bin/"+filepath.Base(program), 0o755); err != nil {
			t.Fatal(err)
		}
	}

	version := k0sVersion(t, binary)
	c.createWorkerProfile(t, version)
	n.writeFile(t, "/etc/k0s/containerd.d/00-test.toml", k0sBaseDropIn(version))

	n.startK0s(t, "/var/lib/k0s/bin/"+filepath.Base(binary)+" worker --kubelet-root-dir=/var/lib/kubelet")
}

// RunK0sStandIn is RunK0s with the stand-in, which keeps the pods of the node.
func (n *Node) RunK0sStandIn(t testing.TB) {
	t.Helper()

	n.Exec(t, "systemctl", "disable", "--now", "kubelet", "containerd")
	n.Exec(t, "mkdir", "-p", "/etc/k0s/containerd.d")
	n.writeFile(t, "/etc/k0s/containerd.toml", "# k0s_managed=true\n")
	n.writeFile(t, "/usr/local/bin/k0s", k0sStandIn)

	n.startK0s(t, "/bin/sh /usr/local/bin/k0s")
}

// K0sRestarts counts the restarts of k0sworker.service since RunK0s.
func (n *Node) K0sRestarts(t testing.TB) int {
	t.Helper()
	return strings.Count(n.Exec(t, "cat", "/run/k0s.starts"), "\n")
}

func (n *Node) startK0s(t testing.TB, command string) {
	t.Helper()

	n.writeFile(t, "/etc/systemd/system/k0sworker.service", fmt.Sprintf(k0sUnit, command))
	n.Exec(t, "systemctl", "start", "k0sworker")

	await.Until(t, "k0s starts the kubelet of "+n.Name, func() bool {
		return n.Exec(t, "sh", "-c", "pgrep -x kubelet || true") != ""
	})
}

func (n *Node) writeFile(t testing.TB, path, content string) {
	t.Helper()

	if err := os.WriteFile(n.Root()+path, []byte(content), 0o644); err != nil {
		t.Fatal(err)
	}
}

// k0sVersion returns the major and minor version, such as "1.34".
func k0sVersion(t testing.TB, binary string) string {
	t.Helper()

	out, err := exec.CommandContext(t.Context(), binary, "version").Output()

	match := regexp.MustCompile(`^v(1\.\d+)\.`).FindSubmatch(out)
	if match == nil {
		t.Fatalf("%s version: %q, %v", binary, out, err)
	}

	return string(match[1])
}

// k0sBaseDropIn has the settings of node/etc/containerd/config.toml.
func k0sBaseDropIn(version string) string {
	const format = `version = %d
[plugins.%[2]q]
restrict_oom_score_adj = true
disable_apparmor = true
[plugins.%[2]q.containerd.runtimes.runc.options]
SystemdCgroup = true
[plugins.%[2]q.cni]
%s
`

	if version < "1.36" {
		return fmt.Sprintf(format, 2, "io.containerd.grpc.v1.cri", `bin_dir = "/usr/lib/cni"`)
	}

	return fmt.Sprintf(format, 3, "io.containerd.cri.v1.runtime", `bin_dirs = ["/usr/lib/cni"]`)
}

// createWorkerProfile does the part of a k0s controller: it publishes the configuration of the workers.
func (c *Cluster) createWorkerProfile(t testing.TB, version string) {
	t.Helper()

	kubelet, err := os.ReadFile(c.Nodes[0].Root() + "/var/lib/kubelet/config.yaml")
	if err != nil {
		t.Fatal(err)
	}

	quoted, err := json.Marshal(string(kubelet))
	if err != nil {
		t.Fatal(err)
	}

	c.Kubectl(t, fmt.Sprintf(`apiVersion: v1
kind: ConfigMap
metadata: {name: worker-config-default-%s, namespace: kube-system}
data:
  kubeletConfiguration: %s
  pauseImage: '{"image": "docker.io/library/busybox", "version": "stable"}'
  konnectivity: '{"agentPort": 8132}'
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: worker-config, namespace: kube-system}
rules: [{apiGroups: [""], resources: [configmaps], verbs: [get, list, watch]}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: worker-config, namespace: kube-system}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: worker-config}
subjects: [{apiGroup: rbac.authorization.k8s.io, kind: Group, name: "system:nodes"}]
`, version, quoted), "apply", "-f", "-")
}
