package kubernetes

import (
	"fmt"
	"strings"
	"testing"

	"github.com/tlspu/keel/test/support/await"
	"github.com/tlspu/keel/test/support/kubetest"
)

// TestPrune edits keys of the real kubelet and containerd, and reverts them in each way.
func TestPrune(t *testing.T) {
	t.Parallel()

	f := installOn(t, 2)
	f.keepImage(t)
	f.run(t, "kubectl label nodes --all tuned=true")

	t.Run("keys", f.testPruneKeys)
	t.Run("replacement", f.testFailedReplacement)
	t.Run("harmful", f.testHarmfulPruning)
	t.Run("uninstall", f.testUninstallPrunesNothing)
}

const quickRollout = "rollout: {minReadySeconds: 3, unhealthySeconds: 40}"

// tuning returns the value of a key in the running kubelet and containerd of a node.
func (f *fixture) tuning(t *testing.T, n *kubetest.Node) string {
	t.Helper()

	kubelet, _ := f.shell(t.Context(), "kubectl get --raw /api/v1/nodes/"+n.Name+`/proxy/configz | grep -o '"maxPods":[0-9]*'`)
	containerd := n.Exec(t, "sh", "-c", "containerd config dump | grep -m 1 -o 'max_concurrent_downloads.*'")

	return strings.TrimSpace(kubelet) + " " + containerd
}

func (f *fixture) testPruneKeys(t *testing.T) {
	const (
		maxPods   = `{type: keys, params: {path: ` + kubeletConfig + `, set: maxPods = 77}}`
		downloads = `{type: keys, params: {path: ` + containerdConfig + `, set: ['plugins."` + criTable + `".max_concurrent_downloads = 7']}}`
	)

	files := func(n *kubetest.Node) string { return hostFile(t, n, kubeletConfig) + hostFile(t, n, containerdConfig) }
	original := []string{files(f.Nodes[0]), files(f.Nodes[1])}

	apply := func(spec string) {
		f.applySpec(t, "tuning", "{nodeSelector: {matchLabels: {tuned: 'true'}}, "+quickRollout+", "+spec+"}")
		f.run(t, "keel rollout status nodeconfig/tuning")
	}
	expect := func(n *kubetest.Node, maxPods, downloads int) {
		t.Helper()

		want := fmt.Sprintf(`"maxPods":%d max_concurrent_downloads = %d`, maxPods, downloads)
		await.Until(t, n.Name+" has "+want, func() bool { return f.tuning(t, n) == want })
	}

	apply("services: [containerd, kubelet], resources: [" + maxPods + ", " + downloads + "]")
	expect(f.Nodes[0], 77, 7)

	apply("services: [containerd], resources: [" + downloads + "]")
	expect(f.Nodes[0], 77, 7)

	for _, report := range []string{"nodeconfig tuning -o json", "events -A --field-selector reason=Orphaned"} {
		await.Until(t, report+" names the key", func() bool {
			return strings.Contains(f.run(t, "kubectl get "+report), "orphaned: key maxPods in "+kubeletConfig)
		})
	}

	apply("prune: true, services: [containerd], resources: [" + downloads + "]")
	expect(f.Nodes[0], 110, 7)

	f.run(t, "kubectl label node "+f.Nodes[0].Name+" tuned-")
	expect(f.Nodes[0], 110, 3)
	expect(f.Nodes[1], 110, 7)

	f.run(t, "kubectl delete nodeconfig tuning")
	expect(f.Nodes[1], 110, 3)

	for i, n := range f.Nodes {
		await.Until(t, "the rollout is over", func() bool { return len(f.nodeState(t, n).Status.Rollouts) == 0 })
		f.expectRunsPods(t, n)

		if got := files(n); got != original[i] {
			t.Errorf("%s has\n%s\nwant\n%s", n.Name, got, original[i])
		}
	}
}

// A deleted NodeConfig stays on all nodes until its replacement has succeeded, even on a node that the failed
// replacement has never reached.
func (f *fixture) testFailedReplacement(t *testing.T) {
	const spec = `{prune: %t, services: [containerd],
  resources: [{type: file, params: {path: /etc/%s, content: x}}, {type: file, params: {path: /etc/role, content: %[2]s}}],
  rollout: {minReadySeconds: 3, unhealthySeconds: 40, healthChecks: [test ! -e /etc/mistake]}}`

	f.applySpec(t, "former", fmt.Sprintf(spec, true, "former"))
	f.run(t, "keel rollout status nodeconfig/former")

	f.applySpec(t, "latter", fmt.Sprintf(spec, false, "mistake"))
	f.run(t, `kubectl patch nodeconfig former --type merge -p '{"spec": {"nodeSelector": {"matchLabels": {"role": "none"}}}}'`)

	await.Until(t, "the replacement has been tried and rolled back", func() bool {
		return strings.Contains(f.run(t, "kubectl get rolloutpolicy default -o jsonpath={.status.rollouts[*].state}"), "Halted")
	})

	expectPostponed := func(isDeleted bool, reason string) {
		for _, n := range f.Nodes {
			await.Until(t, n.Name+" postpones the pruning", func() bool {
				report := f.nodeState(t, n).Status.Rollouts["former"]
				isCurrent := strings.HasSuffix(string(report.UID), "-deleted") == isDeleted

				return isCurrent && strings.Contains(report.Message, reason)
			})
			expectMatch(t, hostFile(t, n, "/etc/former"), "^x$")
			expectMatch(t, hostFile(t, n, "/etc/role"), "^former$")
		}
	}

	expectPostponed(false, "its possible replacement has succeeded (latter)")
	expectMatch(t, f.run(t, "! keel rollout status nodeconfig/former --timeout 10s 2>&1"), "not pruned before")

	f.run(t, "kubectl delete nodeconfig former")
	f.applySpec(t, "latter", strings.Replace(fmt.Sprintf(spec, false, "latter"), "content: x", "content: x, mode: none", 1))
	expectPostponed(true, "keel rollout prune former")

	f.applySpec(t, "latter", fmt.Sprintf(spec, false, "latter"))
	f.run(t, "keel rollout status nodeconfig/former")
	f.run(t, "keel rollout status nodeconfig/latter; kubectl delete nodeconfig latter")

	for _, n := range f.Nodes {
		n.Exec(t, "sh", "-c", "test -e /etc/latter && test ! -e /etc/former && grep -q latter /etc/role")
		await.Until(t, "the rollouts are over", func() bool { return len(f.nodeState(t, n).Status.Rollouts) == 0 })
	}
}

// Pruning a deleted NodeConfig fails on the first node, and so never reaches the second.
func (f *fixture) testHarmfulPruning(t *testing.T) {
	f.applySpec(t, "needed", `{prune: true, type: file, params: {path: /etc/needed, content: x},
  rollout: {minReadySeconds: 3, unhealthySeconds: 10, healthChecks: [test -e /etc/needed]}}`)
	f.run(t, "keel rollout status nodeconfig/needed")

	before := f.changeTimes(t, "/etc/needed")
	f.run(t, "kubectl delete nodeconfig needed")

	await.Until(t, "the pruning halts", func() bool {
		return strings.Contains(f.run(t, "kubectl get rolloutpolicy default -o jsonpath={.status.rollouts[*].state}"), "Halted")
	})

	after := f.changeTimes(t, "/etc/needed")
	if after[0] == "" || after[1] == "" || (after[0] == before[0]) == (after[1] == before[1]) {
		t.Errorf("the file had the times %q, and now has %q", before, after)
	}
}

func (f *fixture) testUninstallPrunesNothing(t *testing.T) {
	f.applySpec(t, "stays", "{prune: true, type: file, params: {path: /etc/stays, content: x}, "+quickRollout+"}")
	f.run(t, "keel rollout status nodeconfig/stays")
	f.run(t, "kubectl delete crd nodeconfigs.keel.tlspu.io; kubectl apply -f keel/deploy/kubernetes/crd")

	// Without its record, the controller can never assign a slot for the pruning.
	await.Until(t, "the controller has dropped its record", func() bool {
		return !strings.Contains(f.run(t, "kubectl get rolloutpolicy default -o jsonpath={.status.prunable}"), "stays")
	})

	for _, n := range f.Nodes {
		expectMatch(t, hostFile(t, n, "/etc/stays"), "^x$")
	}
}
