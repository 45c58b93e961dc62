package kubernetes

import (
	"os/exec"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tlspu/keel/test/support/kubetest"
	"github.com/tlspu/keel/test/support/machine"
	"github.com/tlspu/keel/test/support/parts"
)

// TestGRUB follows the guide on a node with its own boot loader and kernel, but without a kubelet.
func TestGRUB(t *testing.T) {
	t.Parallel()
	parts.Need(t, "root", "grub-root")

	f := &fixture{Cluster: &kubetest.Cluster{Server: kubetest.Start(t, kubetest.Options{})}, dir: t.TempDir(), keel: parts.Keel(t)}
	f.internet = strings.NewReplacer() // this test downloads nothing
	f.kubeconfig = f.Kubeconfig(t, f.Admin())

	f.Kubectl(t, "", "apply", "-f", repoRoot+"/deploy/kubernetes/crd")
	f.Kubectl(t, "", "wait", "--for=condition=Established", "crd", "--all")
	f.Kubectl(t, codeBlocks(t, rolloutGuide, "Set a kernel argument", "yaml"), "apply", "-f", "-")
	f.Node(t, corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "guest"}})

	// Emulation is slow.
	f.run(t, `kubectl patch nodeconfig no-cgroup-v1 --type merge -p '{"spec": {"rollout": {"minReadySeconds": 0, "progressDeadlineSeconds": 1800}}}'`)

	controller, err := machine.Start(exec.Command(f.keel+"/keel", "controlplane", "--backend=kubernetes",
		"--kubeconfig="+f.kubeconfig, "--lease-namespace=default", "--metrics-addr=0", "--health-addr=0"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(controller.Kill)

	fromGuest := f.Admin()
	fromGuest.ServerName = "127.0.0.1"
	fromGuest.Host = strings.Replace(fromGuest.Host, fromGuest.ServerName, machine.GuestLoopback, 1)
	f.run(t, "cp "+f.keel+"/keel "+f.Kubeconfig(t, fromGuest)+" .")

	machine.RunGRUBGuest(t, f.dir, `cat /proc/cmdline >>boots
keel node-agent --source kubernetes --kubeconfig kubeconfig --node-name guest --host-root / 2>&1 |
  while read -r line; do
    echo "$line"
    case $line in *'update committed'* | *'run failed'*) pkill -x keel ;; esac
  done | tee log
if [ "$(systemctl is-system-running)" = stopping ]; then sleep 600; fi
grep 'update committed' log
test "$(grep -n cgroup_no_v1=all boots | cut -d: -f1)" = 2
`)
}
