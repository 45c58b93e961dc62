package kubernetes

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/test/support/await"
	"github.com/tlspu/keel/test/support/kubetest"
)

// TestCommits changes several NodeConfigs at once, on three workers. No case needs a command of Keel to go on.
func TestCommits(t *testing.T) {
	t.Parallel()

	f := installOn(t, 4)
	f.isolateController(t)

	_ = t.Run("replacement", f.testExclusiveReplacement) &&
		t.Run("rename", f.testRenamedSysctl) &&
		t.Run("culprit", f.testCulpritOfASharedSlot) &&
		t.Run("clash", f.testClash) &&
		t.Run("dead-node", f.testDeadNode) // last, because it removes a node
}

func (f *fixture) workers() []*kubetest.Node { return f.Nodes[1:] }

// commit applies NodeConfigs for the workers, given as pairs of a name and a spec, and then deletes all others, as Flux
// does.
func (f *fixture) commit(t *testing.T, namesAndSpecs ...string) {
	t.Helper()

	const format = `---
apiVersion: keel.tlspu.io/v1alpha1
kind: NodeConfig
metadata: {name: %s}
spec: {prune: true, nodeSelector: {matchExpressions: [{key: kubernetes.io/hostname, operator: NotIn, values: [node-1]}]}, %s}
`

	var manifests strings.Builder

	others := "metadata.name!=none"

	for pair := range slices.Chunk(namesAndSpecs, 2) {
		fmt.Fprintf(&manifests, format, pair[0], pair[1])
		others += ",metadata.name!=" + pair[0]
	}

	f.Kubectl(t, manifests.String(), "apply", "-f", "-")
	f.run(t, "kubectl delete nodeconfigs --field-selector "+others)
}

// awaitRollouts waits until the nodes report on exactly the given NodeConfigs, and have updated them.
func (f *fixture) awaitRollouts(t *testing.T, names ...string) {
	t.Helper()

	for _, name := range names {
		t.Log(f.run(t, "keel rollout status "+name))
	}

	for _, n := range f.workers() {
		await.Until(t, n.Name+" has pruned the others", func() bool { return len(f.nodeState(t, n).Status.Rollouts) == len(names) })
	}
}

// deleteAll removes the NodeConfigs of an earlier case, whose pruning would put all of the next commit into one slot.
func (f *fixture) deleteAll(t *testing.T) {
	f.run(t, "kubectl delete nodeconfigs --all")
	f.awaitRollouts(t)
}

// count returns how many workers have a file.
func (f *fixture) count(t *testing.T, path string) int {
	return len(slices.DeleteFunc(slices.Clone(f.workers()), func(n *kubetest.Node) bool { return hostFile(t, n, path) == "" }))
}

// kubeletSetting returns a spec that sets a key of the kubelet's configuration.
func kubeletSetting(setting string) string {
	return "type: keys, params: {path: " + kubeletConfig + ", set: '" + setting + "'}, services: [kubelet], " + instantRollout
}

// The kubelet accepts either of these, but refuses a low threshold that is above the high one.
const (
	lowThreshold  = "imageGCLowThresholdPercent = 84"
	highThreshold = "imageGCHighThresholdPercent = 82"
)

func (f *fixture) testExclusiveReplacement(t *testing.T) {
	f.commit(t, "old", kubeletSetting(lowThreshold))
	f.awaitRollouts(t, "old")

	f.commit(t, "new", kubeletSetting("maxPods = many"))
	f.expectFailure(t, "keel rollout status new", "halted")

	for _, n := range f.workers() {
		expectMatch(t, hostFile(t, n, kubeletConfig), "imageGCLowThresholdPercent: 84")
	}

	f.commit(t, "new", kubeletSetting(highThreshold))
	f.awaitRollouts(t, "new")

	for _, n := range f.workers() {
		if config := hostFile(t, n, kubeletConfig); strings.Contains(config, ": 84") || !strings.Contains(config, ": 82") {
			t.Errorf("%s has\n%s", n.Name, config)
		}
	}
}

func (f *fixture) testRenamedSysctl(t *testing.T) {
	const spec = "type: sysctl, params: {key: net.ipv4.tcp_keepalive_time, value: '601'}, services: [kubelet], " + instantRollout

	f.commit(t, "tuning", spec)
	f.awaitRollouts(t, "tuning")

	before := f.kubeletInvocations(t)

	f.commit(t, "renamed", spec)
	f.awaitRollouts(t, "renamed")

	if after := f.kubeletInvocations(t); !slices.Equal(before, after) {
		t.Errorf("the rename has restarted a kubelet: %q, then %q", before, after)
	}
}

// checkedFile returns a spec with one file and a health check.
func checkedFile(name, check string) string {
	const format = "type: file, params: {path: /etc/%s, content: x}, rollout: {minReadySeconds: 0, unhealthySeconds: 15, healthChecks: ['%s']}"

	return fmt.Sprintf(format, name, check)
}

// The culprit passes its canary, and fails on the node that first gets both NodeConfigs.
func (f *fixture) testCulpritOfASharedSlot(t *testing.T) {
	f.deleteAll(t)

	innocent := checkedFile("innocent", "true")

	f.commit(t, "innocent", innocent, "culprit", checkedFile("culprit", "test ! -e /etc/culprit || test ! -e /etc/innocent"))
	f.expectFailure(t, "keel rollout status culprit", "halted")

	f.commit(t, "innocent", innocent)
	f.awaitRollouts(t, "innocent")

	if got := fmt.Sprint(f.count(t, "/etc/innocent"), f.count(t, "/etc/culprit")); got != "3 0" {
		t.Errorf("the files are on %s workers", got)
	}
}

func (f *fixture) testClash(t *testing.T) {
	f.deleteAll(t)
	f.commit(t, "low", kubeletSetting(lowThreshold), "high", kubeletSetting(highThreshold))

	var messages string

	await.Until(t, "one halts, and the other stalls", func() bool {
		messages = f.run(t, "kubectl get rolloutpolicy default -o jsonpath='{.status.rollouts[*].state} {.status.rollouts[*].message}'")
		return strings.Contains(messages, "Halted") && strings.Contains(messages, "Stalled")
	})
	expectMatch(t, messages, "the combination of (low with high|high with low)")

	crashed := 0

	for _, n := range f.workers() {
		if strings.Contains(n.Exec(t, "journalctl", "-u", "kubelet"), "must be less than imageGCHighThresholdPercent") {
			crashed++
		}
	}

	if crashed != 1 {
		t.Errorf("%d kubelets have crashed", crashed)
	}

	f.commit(t, "low", kubeletSetting(lowThreshold))

	await.Until(t, "the controller has seen the commit", func() bool {
		return !strings.Contains(f.run(t, "kubectl get rolloutpolicy default -o jsonpath={.status.rollouts[*].state}"), "Stalled")
	})
	f.awaitRollouts(t, "low")
}

func (f *fixture) testDeadNode(t *testing.T) {
	f.deleteAll(t)
	f.commit(t, "one", checkedFile("one", "true"), "two", checkedFile("two", "true"))

	var victim *kubetest.Node

	await.Until(t, "a node tries both", func() bool {
		i := slices.IndexFunc(f.workers(), func(n *kubetest.Node) bool {
			reports := f.nodeState(t, n).Status.Rollouts
			isUpdating := reports["one"].Phase == v1alpha1.PhaseUpdating || reports["two"].Phase == v1alpha1.PhaseUpdating

			return isUpdating && reports["one"].Phase != v1alpha1.PhaseWaiting && reports["two"].Phase != v1alpha1.PhaseWaiting
		})
		if i >= 0 {
			victim = f.workers()[i]
		}

		return i >= 0
	})

	f.removeNode(t, victim)
	f.awaitRollouts(t, "one", "two")
}
