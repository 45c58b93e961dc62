package kubernetes

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/test/support/await"
	"github.com/tlspu/keel/test/support/kubetest"
)

// TestCheckPod_badInput keeps the check Pod from testing a node. That neither condemns nor proves a revision.
func TestCheckPod_badInput(t *testing.T) {
	t.Parallel()

	const (
		inChecks = "kubectl -n keel-system-checks "
		quota    = inChecks + "create quota none --hard=pods=0; " + inChecks + "wait quota/none --for=jsonpath={.status.hard.pods}=0"
		webhook  = `echo '{"apiVersion": "admissionregistration.k8s.io/v1", "kind": "ValidatingWebhookConfiguration", "metadata": {"name": "down"},
"webhooks": [{"name": "down.example.com", "clientConfig": {"url": "https://127.0.0.1:1"}, "sideEffects": "None", "admissionReviewVersions": ["v1"],
"rules": [{"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["pods"]}]}]}' | kubectl create -f -`
	)

	f := installOn(t, 2)
	f.isolateController(t)

	n := f.Nodes[1]
	onNode := func(n *kubetest.Node, script string) string {
		return strings.Join(n.Argv("sh", "-c", "'"+script+"'"), " ")
	}

	t.Run("quota", func(t *testing.T) {
		f.run(t, quota)
		f.applySpec(t, "waits", "{type: file, params: {path: /etc/waits, content: x}, "+instantRollout+"}")
		f.expectFailure(t, "keel rollout status waits", "stalled: .*exceeded quota.*skipChecks")
		f.expectOnAllNodes(t, "/etc/waits", "^$")

		f.rollOut(t, "waits", "type: file, params: {path: /etc/waits, content: x}, rollout: {minReadySeconds: 0, skipChecks: [new pod]}")
		f.expectOnAllNodes(t, "/etc/waits", "^x$")
		f.run(t, inChecks+"delete quota none")
	})

	for _, tt := range []struct {
		name        string
		before      string
		during      string
		duringCheck string
		after       string
		// untested matches why the node proves nothing.
		untested string
	}{
		{name: "taints", before: "kubectl cordon node-2; kubectl taint node node-2 gpu:NoExecute"},
		{name: "killed controller", duringCheck: "until " + inChecks + "get pods | grep -q keel-check; do :; done; " +
			onNode(f.Nodes[0], `pkill -KILL -f "[k]eel controlplane"`)},
		{name: "new webhook", during: webhook, after: "kubectl delete validatingwebhookconfiguration down", untested: "down.example.com"},
		{name: "pod limit", untested: "resource: pods", before: onNode(n, "echo maxPods: 2 >>"+kubeletConfig+"; systemctl restart kubelet") +
			"; kubectl wait node/node-2 --for=jsonpath={.status.capacity.pods}=2"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			f.run(t, tt.before)

			// The command holds the update between the check Pods before and after the change.
			f.applySpec(t, "good", fmt.Sprintf(`{nodeSelector: {matchLabels: {kubernetes.io/hostname: node-2}}, %s, resources: [
  {name: good, type: file, params: {path: /etc/good, content: %s}},
  {name: then, type: command, params: {command: "until rm /go; do sleep 0.2; done", undo: "true", onChange: good}}]}`, instantRollout, tt.name))
			await.Until(t, "the change is made", func() bool { return hostFile(t, n, "/etc/good") == tt.name })

			f.run(t, tt.during)
			n.Exec(t, "touch", "/go")
			f.run(t, tt.duringCheck)

			expectMatch(t, f.run(t, "keel rollout status good"), tt.untested)

			if report := f.rolloutReport(t, n, "good"); report.Unverified != (tt.untested != "") {
				t.Errorf("got %+v", report)
			}

			await.Until(t, "no Pod stays", func() bool { return f.run(t, inChecks+"get pods -o name") == "" })
			f.run(t, tt.after)
		})
	}
}

// TestRegistryOutage takes the registry down while a text file rolls out.
func TestRegistryOutage(t *testing.T) {
	t.Parallel()

	f := installOn(t, 2)
	n := f.Nodes[1]

	f.applySpec(t, "text", "{type: file, params: {path: /etc/text, content: x}, rollout: {minReadySeconds: 20, unhealthySeconds: 15}}")
	await.Until(t, "the change is made", func() bool { return hostFile(t, n, "/etc/text") == "x" })
	f.Registry.Status.Store(http.StatusServiceUnavailable)

	await.Until(t, "the node rolls back", func() bool { return f.rolloutReport(t, n, "text").Phase != v1alpha1.PhaseUpdating })
	f.run(t, "until keel rollout status text --timeout=2s | grep 'also fails without the change: image pull'; do :; done")
	f.expectOnAllNodes(t, "/etc/text", "^$")

	f.Registry.Status.Store(0)
	t.Log(f.run(t, "keel rollout status text"))
	f.expectOnAllNodes(t, "/etc/text", "^x$")
}
