package kubernetes

import (
	"fmt"
	"os/exec"
	"strings"
	"testing"

	"github.com/tlspu/keel/test/support/browser"
)

// watchedCluster is a cluster with keel ui in a browser.
type watchedCluster struct {
	*fixture
	browser *browser.Browser
	url     string
}

// TestUI watches real failures in Chromium, and runs the commands that the pages suggest.
func TestUI(t *testing.T) {
	t.Parallel()

	f := installOn(t, 3)
	f.keepImage(t)

	// With $KUBECONFIG, each command in the screenshots would have a temporary path.
	f.run(t, `mkdir -p .kube; cp "$KUBECONFIG" .kube/config`)

	ui := exec.Command(f.keel+"/keel", "ui")
	ui.Env = []string{"HOME=" + f.dir}

	w := watchedCluster{
		fixture: f,
		browser: browser.Start(t),
		url:     browser.Serve(t, ui),
	}

	f.applySpec(t, "motd", "{type: file, params: {path: /etc/motd, content: managed}}")
	w.expectNoProblems(t)

	t.Run("waves", w.testWaves)
	t.Run("halt", w.testHalt)
	t.Run("undo", w.testUndo)
	t.Run("kata", w.testKata)
	t.Run("pressure-and-agent", w.testPressureAndAgent)
	t.Run("everything-down", w.testEverythingDown)
}

func (w watchedCluster) expectNoProblems(t *testing.T) {
	t.Helper()

	w.browser.Open(t, w.url)
	w.browser.Await(t, "main", "No problems.* motd Applied 3/3")
}

// obey runs a command that the page suggests.
func (w watchedCluster) obey(t *testing.T, pattern string) string {
	t.Helper()

	return w.run(t, w.browser.Command(t, pattern))
}

func (w watchedCluster) applyContainerd(t *testing.T, content, rollout string) {
	w.applySpec(t, "containerd", fmt.Sprintf("{type: file, params: {path: %s, content: %q}, services: [containerd], rollout: %s}",
		containerdConfig, content, rollout))
}

func (w watchedCluster) testWaves(t *testing.T) {
	b := w.browser
	w.applyContainerd(t, hostFile(t, w.Nodes[0], containerdConfig)+"# managed\n", "{minReadySeconds: 10, paused: true}")

	b.Await(t, "#problems", "Rollout paused containerd")
	b.Follow(t, "nodeconfig/containerd")
	b.Await(t, "#nodes", "node-3 Waiting .*paused is true. Planned steps: .*"+containerdConfig)
	b.Screenshot(t, "paused")

	w.obey(t, "rollout resume")
	b.Await(t, "#waves tbody", "^1 Done node-. .* 1 updated 2 Updating node-.")
	b.Screenshot(t, "waves")

	b.Await(t, "#waves tbody", "^1 Done node-. .* 2 Done node-., node-. .* 2 updated$")
	w.expectNoProblems(t)
}

// testHalt rolls out a runtime that does not exist. All units stay active, and all Nodes Ready.
func (w watchedCluster) testHalt(t *testing.T) {
	b := w.browser
	good := hostFile(t, w.Nodes[0], containerdConfig)

	w.applyContainerd(t, good+`BinaryName = "/usr/local/bin/crun"`, timings())

	b.Await(t, "#problems", "Rollout halted containerd, node-. node-.: rolled back: .*/usr/local/bin/crun")
	b.Await(t, "#nodes", "1 failed 2 pending")
	b.Screenshot(t, "halted")

	b.Follow(t, "nodeconfig/containerd")
	b.Await(t, "#waves tbody", "^1 Failed node-. .* 1 failed Rest Not started 2 unchanged$")
	b.Await(t, "#revisions tbody", "2 nodes node-. .* 3 nodes 0 nodes$")
	b.Await(t, "#nodes tbody", "^node-. RolledBack .* node-. Waiting .* the rollout has halted. Planned steps: ")
	b.Await(t, "#events", "RolloutHalted")
	b.Screenshot(t, "nodeconfig")

	b.Follow(t, "node/"+b.Text(t, "#waves td a"))
	b.Await(t, "#revisions tbody", "containerd .* RolledBack .* containerd .* Updated$")
	b.Screenshot(t, "node")

	w.run(t, "kubectl delete nodeconfig containerd")
	w.expectNoProblems(t)
}

// testUndo halts a rollout in its second wave, because a check passes only on the first node.
func (w watchedCluster) testUndo(t *testing.T) {
	b := w.browser

	w.applySpec(t, "limits", `{type: file, params: {path: /etc/limits, content: strict},
  rollout: {minReadySeconds: 20, unhealthySeconds: 15, healthChecks: ["test ! -e /etc/fragile -o ! -e /etc/limits"]}}`)

	b.Open(t, w.url+"nodeconfig/limits")
	b.Await(t, "#waves tbody", "^1 Updating node-.")

	first := b.Text(t, "#waves td a")
	for _, n := range w.Nodes {
		if n.Name != first {
			n.Exec(t, "touch", "/etc/fragile")
		}
	}

	b.Await(t, "#waves tbody", "^1 Done "+first+" .* 2 Failed node-. .* 1 failed Rest Not started 1 unchanged$")

	w.obey(t, "rollout undo")
	b.Await(t, "#waves tbody", "^1 Undone "+first+" .* 1 undone 2 Failed node-. ")
	b.Screenshot(t, "undone")

	for _, n := range w.Nodes {
		expectMatch(t, hostFile(t, n, "/etc/limits"), "^$")
	}

	w.run(t, "kubectl delete nodeconfig limits")
	w.expectNoProblems(t)
}

// testKata declares a KataConfig, but installs no agent for it.
func (w watchedCluster) testKata(t *testing.T) {
	b := w.browser

	w.Kubectl(t, `apiVersion: keel.tlspu.io/v1alpha1
kind: KataConfig
metadata: {name: kata}
spec: {nodeSelector: {matchLabels: {kubernetes.io/hostname: node-2}}, source: {kind: ConfigMap, name: kata}}
`, "apply", "-f", "-")

	b.Await(t, "#problems", `Agent missing node-2 keel-kata-agent .* (SourceUnknown|TargetNamespaceMissing) kata `)
	b.Await(t, "#kataconfigs", "kata .* 0/1")
	w.obey(t, "describe kataconfig/kata")

	b.Follow(t, "kataconfig/kata")
	b.Await(t, "#nodes tbody", "^node-2 Pending")
	b.Screenshot(t, "kataconfig")

	w.run(t, "kubectl delete kataconfig kata")
	w.expectNoProblems(t)
}

// testPressureAndAgent breaks two nodes behind Keel's back.
func (w watchedCluster) testPressureAndAgent(t *testing.T) {
	b := w.browser

	w.Nodes[2].Exec(t, "sed", "-i", `s/nodefs.available: 0%/nodefs.available: "99.9%"/`, kubeletConfig)
	w.Nodes[2].Exec(t, "systemctl", "restart", "kubelet")

	w.run(t, `kubectl label nodes --all agent=yes
kubectl -n keel-system patch daemonset keel-node-agent -p '{"spec": {"updateStrategy": {"type": "OnDelete", "rollingUpdate": null},
  "template": {"spec": {"nodeSelector": {"agent": "yes"}}}}}'
kubectl label node node-2 agent-`)

	b.Await(t, "#problems", "Agent missing node-2 .* DiskPressure node-3 ")
	b.Await(t, "#nodeconfigs", "motd Pending [12]/3")
	b.Screenshot(t, "pressure")

	expectMatch(t, w.obey(t, "describe daemonset"), "Node-Selector: +agent=yes")
	expectMatch(t, w.obey(t, "describe node"), "DiskPressure +True")
}

// testEverythingDown leaves nothing running but the control plane.
func (w watchedCluster) testEverythingDown(t *testing.T) {
	b := w.browser

	w.Nodes[0].Exec(t, "sh", "-c", "systemctl stop kubelet; pkill -KILL -x keel")

	for _, n := range w.Nodes[1:] {
		n.Off()
	}

	b.Await(t, "#problems tbody", "^No controller .* Node down node-1, node-2, node-3 Kubelet stopped posting")
	b.Await(t, "#nodeconfigs", "motd Pending 0/3")
	b.Screenshot(t, "down")
	b.ExpectNoLeaks(t)

	if out := w.obey(t, "describe deployments,pods"); !strings.Contains(out, "keel-controlplane") {
		t.Error(out)
	}
}
