package kubernetes

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tlspu/keel/api/kata"
	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/test/support/await"
)

// k0sFixture is a cluster of k0s workers with the KataConfig kata.
type k0sFixture struct {
	*fixture
	// The format of drop-ins for the nodes' containerd, and that for the other major version.
	format      string
	otherFormat string
	restarts    []int // by node, at the last call of expectRestarts
}

// TestK0s delivers drop-ins to the stand-in for k0s, or to the real one in $KEEL_TEST_K0S.
func TestK0s(t *testing.T) {
	t.Parallel()

	f := newK0sFixture(t)

	steps := []struct {
		name string
		run  func(*testing.T)
	}{
		{"restart-counts", f.testRestartCounts},
		{"wrong-version", f.testWrongVersion},
		{"rejected-without-rollout", f.testRejectedWithoutRollout},
		{"rejected-with-rollout", f.testRejectedWithRollout},
		{"fix-and-undo", f.testFixAndUndo},
		{"teardown", f.testTeardown},
	}
	for _, step := range steps {
		if !t.Run(step.name, step.run) {
			return
		}
	}
}

func newK0sFixture(t *testing.T) *k0sFixture {
	t.Helper()

	const dropIn = "version = %d\n[plugins.%q.containerd.runtimes.kata]\nruntime_type = \"io.containerd.kata.v2\"\n"

	f := &k0sFixture{
		fixture:     newFixture(t, 3),
		format:      fmt.Sprintf(dropIn, 2, criTable),
		otherFormat: fmt.Sprintf(dropIn, 3, "io.containerd.cri.v1.runtime"),
		restarts:    make([]int, 2),
	}

	f.Nodes = f.Nodes[1:] // the controllers of k0s are no workers

	for _, n := range f.Nodes {
		f.RunK0s(t, n)
		f.Kubectl(t, "", "label", "node", n.Name, "k0s=worker")
	}

	if strings.Contains(hostFile(t, f.Nodes[0], "/etc/k0s/containerd.toml"), "version = 3") {
		f.format, f.otherFormat = f.otherFormat, f.format
	}

	f.installKataAgent(t)

	return f
}

// installKataAgent sets a poll interval of one second, which saves 30 for every change.
func (f *fixture) installKataAgent(t *testing.T) {
	t.Helper()

	install := strings.TrimSpace(codeBlocks(t, kataGuide, "Install the agent", "sh"))
	f.run(t, install+" --set kata.extraArgs={--poll-interval-secs=1}")
}

// applyKata creates or updates a KataConfig and its ConfigMap, which share a name. rollout may be "null".
func (f *fixture) applyKata(t *testing.T, name, selector, rollout, content string) {
	t.Helper()

	f.Kubectl(t, fmt.Sprintf(`apiVersion: v1
kind: ConfigMap
metadata: {name: %[1]s, namespace: %[2]s}
data: {%[3]s: %[4]q}
---
apiVersion: keel.tlspu.io/v1alpha1
kind: KataConfig
metadata: {name: %[1]s}
spec: {nodeSelector: {matchLabels: %[5]s}, source: {kind: ConfigMap, name: %[1]s}, rollout: %[6]s}
`, name, kata.DefaultNamespace, kata.DefaultKey, content, selector, rollout), "apply", "-f", "-")
}

func (f *k0sFixture) offer(t *testing.T, rollout, content string) {
	t.Helper()
	f.applyKata(t, "kata", "{k0s: worker}", rollout, content)
}

// deliver returns once Keel reports that all nodes run with the content.
func (f *k0sFixture) deliver(t *testing.T, rollout, content string) {
	t.Helper()

	f.offer(t, rollout, content)
	f.run(t, "until keel rollout status kataconfig/kata; do sleep 1; done") // a failure may be being repaired

	for _, n := range f.Nodes {
		if got := hostFile(t, n, kataFile); got != content {
			t.Fatalf("%s has the drop-in %q, want %q", n.Name, got, content)
		}
	}
}

// expectRestarts checks how often each node has restarted k0s since the last call.
func (f *k0sFixture) expectRestarts(t *testing.T, want ...int) {
	t.Helper()

	for i, n := range f.Nodes {
		total := n.K0sRestarts(t)
		if got := total - f.restarts[i]; got != want[i] {
			t.Errorf("k0s on %s was restarted %d times, want %d", n.Name, got, want[i])
		}

		f.restarts[i] = total
	}
}

// rejected is valid TOML, with which containerd exits.
func (f *k0sFixture) rejected() string { return f.format + "[debug]\nuid = \"root\"\n" }

func (f *k0sFixture) testRestartCounts(t *testing.T) {
	f.deliver(t, "null", f.format)
	f.expectRestarts(t, 1, 1)

	if err := os.WriteFile(f.Nodes[0].Root()+kataFile, []byte("# edited\n"), 0o644); err != nil {
		t.Fatal(err)
	}

	await.Until(t, "the edit is reverted", func() bool { return hostFile(t, f.Nodes[0], kataFile) == f.format })

	f.deliver(t, "null", f.format+"# second\n")
	f.expectRestarts(t, 1, 1)

	// Pods survive the restarts.
	expectMatch(t, f.run(t, "kubectl -n 5spot-system get pods -o jsonpath={..restartCount}"), "^0 0$")
}

func (f *k0sFixture) testWrongVersion(t *testing.T) {
	f.offer(t, "null", f.otherFormat)

	stalled := f.awaitCondition(t, "kataconfigs/kata", v1alpha1.StalledCondition, metav1.ConditionTrue)
	expectMatch(t, stalled.Message, "the drop-in is for containerd ., but this node has containerd")

	f.deliver(t, "null", f.format+"# second\n")
	f.expectRestarts(t, 0, 0)
}

// Without a rollout all nodes go down, but Keel says why, and delivers the fix.
func (f *k0sFixture) testRejectedWithoutRollout(t *testing.T) {
	start := time.Now()
	f.offer(t, "null", f.rejected())

	stalled := f.awaitCondition(t, "kataconfigs/kata", v1alpha1.StalledCondition, metav1.ConditionTrue)
	t.Logf("after %.0f s: %s", time.Since(start).Seconds(), stalled.Message)
	expectMatch(t, stalled.Message, "containerd: .*(toml|TOML).*containerd does not answer")

	for _, n := range f.Nodes {
		await.Until(t, n.Name+" is NotReady", func() bool { return !f.NodeReady(t, n) })
	}

	f.deliver(t, "null", f.format)
	f.expectRestarts(t, 2, 2)
}

func (f *k0sFixture) testRejectedWithRollout(t *testing.T) {
	f.offer(t, timings(), f.format)

	for _, n := range f.Nodes {
		await.Until(t, n.Name+" adopts the content that it has", func() bool {
			return f.rolloutReport(t, n, "kataconfig:kata").Phase == v1alpha1.PhaseUpdated
		})
	}

	f.expectRestarts(t, 0, 0)

	f.expectContained(t, "kataconfigs/kata", kataFile, "containerd: .*(toml|TOML)", func() {
		f.offer(t, timings(), f.rejected())
	})

	if f.rolloutReport(t, f.Nodes[0], "kataconfig:kata").Phase == v1alpha1.PhaseRolledBack {
		f.expectRestarts(t, 2, 0)
	} else {
		f.expectRestarts(t, 0, 2)
	}
}

func (f *k0sFixture) testFixAndUndo(t *testing.T) {
	f.deliver(t, "{minReadySeconds: 1}", f.format+"# fixed\n")
	f.expectRestarts(t, 1, 1)

	t.Log(f.run(t, "keel rollout undo kataconfig/kata; keel rollout history kataconfig/kata"))

	for _, n := range f.Nodes {
		if got := hostFile(t, n, kataFile); got != f.format {
			t.Errorf("after the undo, %s has the drop-in %q", n.Name, got)
		}

		f.run(t, fmt.Sprintf(`kubectl wait node/%s --timeout=1m --for=jsonpath='{.metadata.annotations.5spot\.finos\.org/kata-config-applied}'=%s`,
			n.Name, kata.Hash([]byte(f.format))))
	}

	f.expectRestarts(t, 1, 1)
}

func (f *k0sFixture) testTeardown(t *testing.T) {
	f.run(t, "kubectl delete kataconfig kata")
	f.expectRestarts(t, 1, 1)

	for _, n := range f.Nodes {
		expectMatch(t, hostFile(t, n, kataFile)+n.Exec(t, "ls", "/var/lib/keel/rollout"), "^$")

		if reports := f.nodeState(t, n).Status.Rollouts; len(reports) > 0 {
			t.Errorf("%s still reports %+v", n.Name, reports)
		}

		f.expectRunsPods(t, n)
	}
}
