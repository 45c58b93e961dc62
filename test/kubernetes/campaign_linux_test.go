package kubernetes

import (
	"cmp"
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/test/support/await"
	"github.com/tlspu/keel/test/support/kubetest"
)

var (
	campaignSeed = flag.Uint64("campaign-seed", 1, "seed of a campaign")
	campaignSize = flag.Int("campaign-size", 100, "the most changes of a campaign with KEEL_SOAK=1")
	campaignLog  = flag.String("campaign-log", "", "file that records its results; those in it are not repeated")
)

const (
	campaignTimings = "{minReadySeconds: 25, unhealthySeconds: 20, progressDeadlineSeconds: 180}"

	kataDropIn = "version = 2\n[plugins.\"" + criTable + "\".containerd.runtimes.kata]\nruntime_type = \"io.containerd.kata.v2\"\n"
)

// The verdicts on a mutation.
const (
	harmless  = "harmless"  // it was committed, and the node serves pages
	contained = "contained" // it was rolled back, and the node serves pages again
	escaped   = "escaped"   // it was committed, and would have gone on, but the node serves none
)

// knownMistakes are the sample of a normal run, and the start of a soak run. Only the health checks' pods
// or the Node's status reveal each of them.
func knownMistakes() []mutation {
	cri := func(path ...string) []string { return append([]string{"plugins", criTable}, path...) }

	return []mutation{
		{kubeletTarget, []string{"resolvConf"}, "/nonexistent/path"},
		{kubeletTarget, []string{"maxPods"}, 1},
		{kubeletTarget, []string{"podPidsLimit"}, 1},
		{containerdTarget, cri("cni", "bin_dir"), "/nonexistent/path"},
		{containerdTarget, cri("sandbox_image"), "nonexistent.invalid/pause"},
		{kataTarget, cri("containerd", "default_runtime_name"), "kata"},
	}
}

// TestSoakMutations rolls out mutations of real configurations, each to one node. Another node
// follows only if that one commits, so a commit that leaves the observer without a page has escaped.
func TestSoakMutations(t *testing.T) {
	t.Parallel()

	// The first node runs the controller and stays intact. The others have one target each.
	targets := []string{kubeletTarget, containerdTarget, kataTarget}
	if isSoak() {
		targets = append(targets, kubeletTarget)
	}

	f := newFixture(t, 1+len(targets))
	f.Nodes[1+slices.Index(targets, kataTarget)].RunK0sStandIn(t)
	f.installKataAgent(t)
	f.isolateController(t)
	f.keepImage(t)
	f.startResidents(t)

	c := newCampaign(t, f)
	queues := c.plan(t)

	var workers sync.WaitGroup

	for i, target := range targets {
		workers.Go(func() {
			for m := range queues[target] {
				if !t.Run(m.String(), func(t *testing.T) { c.try(t, f.Nodes[1+i], m) }) {
					return // the node may be broken
				}
			}
		})
	}

	workers.Wait()
	c.summarize(t)
}

// isolateController moves the controller to the first node, and lets all nodes update at once.
func (f *fixture) isolateController(t *testing.T) {
	t.Helper()

	f.run(t, `kubectl -n keel-system patch deployment keel-controlplane -p '{"spec": {"replicas": 1, "template": {"spec": {"nodeSelector": {"kubernetes.io/hostname": "node-1"}}}}}'
echo '{"apiVersion": "keel.tlspu.io/v1alpha1", "kind": "RolloutPolicy", "metadata": {"name": "default"}, "spec": {"budgets": [{"maxUnavailable": "100%"}]}}' | kubectl apply -f -
kubectl -n keel-system rollout status deployment keel-controlplane`)
}

type campaign struct {
	*fixture
	// log has a line for each mutation: its verdict, its name and Keel's message, separated by tabs.
	log string
}

func newCampaign(t *testing.T, f *fixture) *campaign {
	return &campaign{fixture: f, log: cmp.Or(*campaignLog, filepath.Join(t.TempDir(), "results"))}
}

// verdicts returns the results so far, by mutation.
func (c *campaign) verdicts(t *testing.T) map[string]string {
	t.Helper()

	text, err := os.ReadFile(c.log)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		t.Fatal(err)
	}

	verdicts := map[string]string{}

	for line := range strings.Lines(string(text)) {
		fields := strings.Split(line, "\t")
		verdicts[fields[1]] = fields[0]
	}

	return verdicts
}

func (c *campaign) record(t *testing.T, verdict string, m fmt.Stringer, message string) {
	t.Helper()
	t.Log(verdict, message)

	file, err := os.OpenFile(c.log, os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o644)
	if err != nil {
		t.Fatal(err)
	}

	_, err = fmt.Fprintf(file, "%s\t%s\t%q\n", verdict, m, message)
	if err := errors.Join(err, file.Close()); err != nil {
		t.Fatal(err)
	}
}

// plan returns the mutations that have no verdict yet, by target.
func (c *campaign) plan(t *testing.T) map[string]chan mutation {
	t.Helper()

	planned := knownMistakes()

	if isSoak() {
		generated := c.generateMutations(t, c.Nodes[0], *campaignSeed)

		for i := 0; i < *campaignSize && len(planned) < *campaignSize; i++ {
			for _, target := range []string{kubeletTarget, containerdTarget, kubeletTarget, kataTarget} {
				if rest := generated[target]; len(rest) > 0 {
					planned = append(planned, rest[0])
					generated[target] = rest[1:]
				}
			}
		}
	}

	queues := map[string]chan mutation{}
	for _, target := range []string{kubeletTarget, containerdTarget, kataTarget} {
		queues[target] = make(chan mutation, len(planned))
		defer close(queues[target])
	}

	verdicts := c.verdicts(t)

	for _, m := range planned {
		if verdicts[m.String()] == "" {
			verdicts[m.String()] = "planned"
			queues[m.target] <- m
		}
	}

	return queues
}

// try rolls out one mutation, asks the observer, and returns the node to its previous state.
func (c *campaign) try(t *testing.T, n *kubetest.Node, m mutation) {
	paths := map[string]string{kubeletTarget: kubeletConfig, containerdTarget: containerdConfig, kataTarget: kataFile}
	path := paths[m.target]
	original := hostFile(t, n, path)
	lastSlot := c.nodeState(t, n).Status.AcceptedSlotID

	object, reportName := c.offer(t, n, m, path)

	var report v1alpha1.NodeRollout

	await.Until(t, n.Name+" commits or rolls back", func() bool {
		ready := c.isReady(t, object)
		status := c.nodeState(t, n).Status
		report = status.Rollouts[reportName]
		began := status.AcceptedSlotID > lastSlot

		if began && ready && report.Phase != v1alpha1.PhaseUpdated {
			t.Fatalf("Keel reports Ready while the node is %s", report.Phase)
		}

		return began && (report.Phase == v1alpha1.PhaseUpdated || report.Phase == v1alpha1.PhaseRolledBack)
	})

	verdict := contained
	message := report.Message

	if report.Phase == v1alpha1.PhaseUpdated {
		verdict = harmless

		if err := c.servesPage(t.Context(), n); err != nil {
			verdict = escaped
			message = err.Error()
		}

		c.run(t, "keel rollout undo "+object)
	}

	if restored := hostFile(t, n, path); restored != original {
		t.Fatalf("%s is not restored:\n%s", path, restored)
	}

	if verdict != harmless {
		c.expectRunsPods(t, n)
	}

	c.record(t, verdict, m, message)
}

// offer applies an object with the mutation. It returns its path, and its name in a NodeState.
func (c *campaign) offer(t *testing.T, n *kubetest.Node, m mutation, path string) (object, reportName string) {
	t.Helper()

	selector := "{kubernetes.io/hostname: " + n.Name + "}"
	comment := "# " + m.String() + "\n" // a mutation may repeat a default

	if m.target == kataTarget {
		c.applyKata(t, n.Name, selector, campaignTimings, comment+m.apply(t, kataDropIn))
		return "kataconfigs/" + n.Name, v1alpha1.KataRolloutPrefix + n.Name
	}

	c.applySpec(t, n.Name, fmt.Sprintf(
		"{nodeSelector: {matchLabels: %s}, type: file, params: {path: %s, content: %q}, services: [%s], rollout: %s}",
		selector, path, comment+m.apply(t, hostFile(t, n, path)), m.target, campaignTimings))

	return "nodeconfigs/" + n.Name, n.Name
}

func (c *campaign) summarize(t *testing.T) {
	t.Helper()

	verdicts := c.verdicts(t)
	counts := map[string]int{}

	for _, name := range slices.Sorted(maps.Keys(verdicts)) {
		counts[verdicts[name]]++

		if verdicts[name] == escaped {
			t.Errorf("%s has escaped", name)
		}
	}

	for _, m := range knownMistakes() {
		if verdict := verdicts[m.String()]; verdict != contained {
			t.Errorf("the verdict on %s is %q", m, verdict)
		}
	}

	t.Logf("%d mutations: %v", len(verdicts), counts)
}
