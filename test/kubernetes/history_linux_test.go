package kubernetes

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/core/wait"
	"github.com/tlspu/keel/test/support/kubetest"
	"github.com/tlspu/keel/test/support/nodehistory"
)

const (
	maxLiveNodes = 3
	// stepTime is about half an update, so that steps often meet one in progress.
	stepTime = 8 * time.Second
)

// TestSoakLifecycle plays the histories of the test of that name in package rollout on real nodes: one, or 15
// with KEEL_SOAK=1.
func TestSoakLifecycle(t *testing.T) {
	t.Parallel()

	last := int(*campaignSeed)
	if isSoak() {
		last = 15
	}

	for seed := int(*campaignSeed); seed <= last; seed++ {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			steps := nodehistory.Steps().Example(seed)
			t.Log(steps)

			f := withWorkloads(t, 2)
			f.run(t, `kubectl patch rolloutpolicy default --type merge -p '{"spec": {"budgets": null}}'`)

			for _, n := range f.Nodes {
				shortenShutdown(t, n)
			}

			nodehistory.Play(&liveHistory{f: f, t: t, mayHalt: map[string]bool{}, harmed: map[string]string{}}, steps)
		})
	}
}

// shortenShutdown keeps each reboot from waiting 90 s for containerd's shims, which ignore SIGTERM.
func shortenShutdown(t *testing.T, n *kubetest.Node) {
	n.Exec(t, "sh", "-ec", "echo DefaultTimeoutStopSec=10s >>/etc/systemd/system.conf; systemctl daemon-reload")
}

// liveHistory is a nodehistory.Cluster. It never loses the node of the controller.
type liveHistory struct {
	f *fixture
	t *testing.T
	// mayHalt has the NodeConfigs that may halt although they are good.
	mayHalt map[string]bool
	// harmed has, for each attempt at a bad content, the node that it has reached.
	harmed map[string]string
}

// Apply declares a firewall table, which a command loads.
func (h *liveHistory) Apply(c nodehistory.Config) {
	policy := map[bool]string{false: "accept", true: "drop"}[c.IsBad()]
	disruption := map[bool]string{false: "None", true: "Reboot"}[c.Reboots]
	rules := fmt.Sprintf("# %s\ntable inet %s { chain c { type filter hook forward priority 0; policy %s; }; }\n", c.Content, c.File, policy)
	load := strings.ReplaceAll("nft 'add table inet F; delete table inet F'; test ! -e /etc/F || nft -f /etc/F", "F", c.File)

	h.f.applySpec(h.t, c.Name, fmt.Sprintf(`{prune: true,
  rollout: {paused: %t, disruption: %s, minReadySeconds: 3, unhealthySeconds: 20, progressDeadlineSeconds: 180},
  resources: [{name: rules, type: file, params: {path: /etc/%s, content: %q}},
    {name: load, type: command, params: {command: %q, undo: %[5]q, onChange: rules}}]}`, c.Paused, disruption, c.File, rules, load))
}

func (h *liveHistory) Delete(name string) { h.f.run(h.t, "kubectl delete nodeconfig "+name) }

func (h *liveHistory) Undo(name string) {
	h.mayHalt[name] = true
	h.f.run(h.t, "keel rollout undo --timeout 1s "+name+" || test $? = 13 -o $? = 16")
}

func (h *liveHistory) Retry(name string) {
	h.f.run(h.t, "keel rollout retry "+name)
}

func (h *liveHistory) AddNode() {
	if len(h.f.Nodes) < maxLiveNodes {
		shortenShutdown(h.t, h.f.addNewNode(h.t))
	}
}

func (h *liveHistory) rollouts() []v1alpha1.RolloutProgress {
	var policy v1alpha1.RolloutPolicy
	if err := h.f.Do(h.t.Context(), h.f.Admin(), http.MethodGet, keelAPI+"rolloutpolicies/default", nil, &policy); err != nil {
		h.t.Fatal(err)
	}

	return policy.Status.Rollouts
}

// disturb lets a fault hit a node, and excuses the unfinished rollouts that it has tested.
func (h *liveHistory) disturb(node int, fault func(*kubetest.Node)) {
	others := h.f.Nodes[1:]
	if len(others) == 0 {
		return
	}

	n := others[node%len(others)]
	n.Off()
	state := h.f.nodeState(h.t, n)

	for _, p := range h.rollouts() {
		if g := state.AcceptedSlot(p.NodeConfig); g.ID != 0 && g.Purpose != v1alpha1.PurposeJoin {
			h.mayHalt[p.NodeConfig] = true
		}
	}

	fault(n)
}

func (h *liveHistory) LoseNode(node int) {
	h.disturb(node, func(n *kubetest.Node) { h.f.removeNode(h.t, n) })
}

func (h *liveHistory) Reboot(node int) { h.disturb(node, h.boot) }

func (h *liveHistory) boot(n *kubetest.Node) {
	if err := n.Reboot(h.t.Context()); err != nil {
		h.t.Fatal(err)
	}
}

func (h *liveHistory) ToggleCordon(node int) {
	name := h.f.Nodes[node%len(h.f.Nodes)].Name
	h.f.run(h.t, "if kubectl cordon "+name+" | grep already; then kubectl uncordon "+name+"; fi")
}

func (h *liveHistory) Wait() {
	_ = wait.Poll{Interval: time.Second, Timeout: stepTime}.Until(h.t.Context(), func() (bool, error) {
		h.tend()
		return false, nil
	})
}

// tend boots the nodes that have shut down, and checks that no bad content has reached a second one.
func (h *liveHistory) tend() {
	for _, n := range h.f.Nodes {
		if hostFile(h.t, n, "/etc/hostname") == "" {
			h.boot(n)
		}

		for _, file := range []string{"file0", "file1", "file2"} {
			content := hostFile(h.t, n, "/etc/"+file)
			if !strings.HasPrefix(content, "# bad") || !h.f.hasJoined(h.t, n) {
				continue
			}

			// A renamed or retried NodeConfig is tried again.
			attempt := content + h.f.nodeState(h.t, n).Spec.Slot.Revisions[0].Revision
			first := h.harmed[attempt]

			// A node that is deleted before it has blamed the revision is replaced by another.
			if slices.ContainsFunc(h.f.Nodes, func(other *kubetest.Node) bool { return other.Name == first && other != n }) {
				h.t.Fatalf("%s has harmed %s and %s", content, first, n.Name)
			}

			h.harmed[attempt] = n.Name
		}
	}
}

func (h *liveHistory) Settle(configs []nodehistory.Config) {
	h.f.run(h.t, "kubectl uncordon -l kubernetes.io/hostname")

	isPending := func(c nodehistory.Config) bool {
		isHalted := func(p v1alpha1.RolloutProgress) bool { return p.NodeConfig == c.Name && p.Is(v1alpha1.RolloutHalted) }
		if h.mayHalt[c.Name] && slices.ContainsFunc(h.rollouts(), isHalted) {
			delete(h.mayHalt, c.Name)
			h.Retry(c.Name)
		}

		return !h.f.isReady(h.t, "nodeconfigs/"+c.Name)
	}

	isTainted := func(n *kubetest.Node) bool { return !h.f.hasJoined(h.t, n) }
	isBusy := func(p v1alpha1.RolloutProgress) bool {
		return !p.Is(v1alpha1.RolloutHalted) && !p.Is(v1alpha1.RolloutPaused)
	}

	err := wait.Poll{Interval: time.Second, Timeout: 12 * time.Minute}.Until(h.t.Context(), func() (bool, error) {
		h.tend()

		pending := slices.DeleteFunc(slices.Clone(configs), func(c nodehistory.Config) bool { return !isPending(c) })

		return len(pending) == 0 && !slices.ContainsFunc(h.f.Nodes, isTainted) && !slices.ContainsFunc(h.rollouts(), isBusy), nil
	})
	if err != nil {
		h.t.Fatalf("no progress: %+v", h.rollouts())
	}

	for _, c := range configs {
		h.f.expectOnAllNodes(h.t, "/etc/"+c.File, "^# "+c.Content+"\n")
	}

	for _, n := range h.f.Nodes {
		h.f.expectRunsPods(h.t, n)
	}
}
