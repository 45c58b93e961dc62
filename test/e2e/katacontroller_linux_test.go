package e2e

import (
	"net/http"
	"os/exec"
	"path/filepath"
	"syscall"

	"github.com/tlspu/keel/test/support/await"
	"github.com/tlspu/keel/test/support/machine"
)

const kataConfig = "/apis/keel.tlspu.io/v1alpha1/kataconfigs/kata"

// controller runs Keel's controller with the shipped RBAC until it is stopped or the test
// finishes.
func (kf *kataFixture) controller() (end func()) {
	kf.Helper()
	const account = "keel-controlplane"
	config := kf.Kubeconfig(kf, kf.WithToken(kf.NodeToken(kf, system, account, kataNode)))
	cmd := exec.Command(filepath.Join(kf.image, "usr/bin/keel"), "controlplane", "--backend=kubernetes", "--kubeconfig="+config,
		"--lease-namespace="+system, "--metrics-addr=0", "--health-addr=0")
	said := new(buffer)
	cmd.Stdout, cmd.Stderr = said, said
	p, err := machine.Start(cmd)
	if err != nil {
		kf.Fatal(err)
	}
	t := kf.T
	t.Cleanup(func() {
		p.Kill()
		if t.Failed() {
			t.Logf("controller log:\n%s", said.tail())
		}
	})
	return func() {
		_ = p.Signal(syscall.SIGTERM) // releases the Lease
		_ = p.Wait()
	}
}

// createKataConfig creates a KataConfig for the node.
func (kf *kataFixture) createKataConfig() {
	kf.Helper()
	kf.kubectl("apiVersion: keel.tlspu.io/v1alpha1\nkind: KataConfig\nmetadata: {name: kata}\nspec:\n  nodeSelector: {matchLabels: {runtime: kata}}\n  source: {kind: ConfigMap, name: kata}\n",
		"apply", "-f", "-")
}

// deleteKataConfig deletes the KataConfig.
func (kf *kataFixture) deleteKataConfig() {
	kf.Helper()
	kf.kubectl("", "delete", "--wait=false", "kataconfig", "kata")
}

// awaitDeleted waits until the deleted KataConfig is gone: after the agent has removed the file.
func (kf *kataFixture) awaitDeleted() {
	kf.Helper()
	await.Until(kf.T, "the KataConfig is gone", func() bool {
		kf.kubelet()
		return kf.Do(kf.Context(), kf.Admin(), http.MethodGet, kataConfig, nil, nil) != nil
	})
}
