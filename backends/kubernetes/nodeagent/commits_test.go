package nodeagent

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/kubernetes/nodeagent/healthcheck"
	"github.com/tlspu/keel/backends/kubernetes/nodeagent/source"
	"github.com/tlspu/keel/backends/kubernetes/rollout"
	"github.com/tlspu/keel/backends/nodeconfig"
	"github.com/tlspu/keel/core/change/health"
	"github.com/tlspu/keel/core/change/watchdog"
	"github.com/tlspu/keel/core/command"
	"github.com/tlspu/keel/plugins/file"
	"github.com/tlspu/keel/test/support/commits"
	"github.com/tlspu/keel/test/support/contract"
	"github.com/tlspu/keel/test/support/must"
	"github.com/tlspu/keel/test/support/nodetest"
)

// A simulatedHost runs a real agent in a synctest bubble. It is the agent's watchdog and its built-in health check,
// which fails if the host has the poison, or the same job twice.
type simulatedHost struct {
	*dirFixture
	source.Source

	t *testing.T
}

func newSimulatedHost(t *testing.T) *simulatedHost {
	h := &simulatedHost{dirFixture: newDirFixture(t), t: t}

	h.Env.Now = time.Now
	h.Env.Handlers.Register("file", file.New())
	h.Env.Run = command.RunnerFunc(func(ctx context.Context, c command.Cmd) ([]byte, error) {
		if c.Argv[0] == "systemctl" {
			return h.Systemd.Run(ctx, c)
		}

		return nil, nil
	})

	h.Systemd.Add(t, watchdog.Unit, contract.SystemdUnit{Type: "simple"})
	must.NoError(t, os.MkdirAll(h.Env.Root+"/etc/systemd/system", 0o755))

	h.pass(t)
	h.Source = h.agent.catalog.source
	h.agent.catalog.source = h
	h.agent.backend.checker = h
	h.agent.openUpdates()

	t.Cleanup(func() {
		if t.Failed() {
			t.Log(h.log.String())
		}
	})

	return h
}

// Changes first rolls back an aborted update, for which the agent waits.
func (h *simulatedHost) Changes(ctx context.Context) (source.Changes, error) {
	names, _ := h.agent.runner.host.Tree.List(watchdog.Dir)

	for _, name := range names {
		w := watchdog.Open(h.agent.runner.host.Tree, h.Env, name)

		if phase, _ := w.Phase(); phase == watchdog.Aborted {
			must.NoError(h.t, w.Revert(ctx))
		}
	}

	return h.Source.Changes(ctx)
}

func (*simulatedHost) PodPorts(context.Context) []int { return nil }

func (*simulatedHost) Baseline(context.Context, healthcheck.Update, []int) (healthcheck.Baseline, error) {
	return healthcheck.Baseline{}, nil
}

func (h *simulatedHost) Checks(healthcheck.Baseline, healthcheck.Update) []health.Check {
	return []health.Check{{Name: "jobs", Run: func(_ context.Context, isApplied bool) error {
		jobs := commits.Jobs(h.Env.Root)
		isBroken := slices.Contains(jobs, commits.Poison) || len(slices.Compact(slices.Clone(jobs))) < len(jobs)

		if isApplied && isBroken {
			return &health.DecisiveError{Err: fmt.Errorf("cannot run %v", jobs)}
		}

		return nil
	}}}
}

// settle calls step at each poll of an agent, for longer than a commit may take.
func settle(step func()) {
	for range 2 * time.Minute / pollInterval {
		<-time.After(pollInterval) // on the clock of the bubble, so no real time passes
		step()
	}
}

func TestSoakCommits_directory(t *testing.T) {
	t.Parallel()

	commits.Seeds(t, 2, func(t *testing.T, seed uint64) {
		synctest.Test(t, func(t *testing.T) {
			h := newSimulatedHost(t)
			hasRollout := seed%2 == 1

			commit := func(manifests map[string]string) {
				h.clock = time.Now()

				must.NoError(t, errors.Join(os.RemoveAll(h.settings.ConfigDir), os.Mkdir(h.settings.ConfigDir, 0o755)))

				for name, manifest := range manifests {
					h.write(t, name+".yaml", manifest)
				}

				settle(func() { h.pass(t) })
			}

			commits.Run(t, commits.System{Roots: []string{h.Env.Root}, Rollout: hasRollout, Checked: hasRollout, Commit: commit}, seed, 4)
		})
	})
}

// A simulatedNode is a simulatedHost in a simulatedCluster. It is the agent's update.Coordinator.
type simulatedNode struct {
	*simulatedHost
	api   *scripted
	state *v1alpha1.NodeState
}

func (*simulatedNode) Register()                         {}
func (*simulatedNode) RebootConfirmed(int64) bool        { return false }
func (n *simulatedNode) Slot() (v1alpha1.SlotSpec, bool) { return n.state.OpenSlot() }

func (n *simulatedNode) Rollouts() []string {
	return slices.Collect(maps.Keys(n.state.Status.Rollouts))
}

func (n *simulatedNode) Accept(_ context.Context, s v1alpha1.SlotSpec, reports map[string]v1alpha1.NodeRollout) error {
	n.state.Status.AcceptedSlotID = s.ID
	maps.Copy(n.state.Status.Rollouts, reports)

	return nil
}

func (n *simulatedNode) SetRollout(name string, r *v1alpha1.NodeRollout) {
	delete(n.state.Status.Rollouts, name)

	if r != nil {
		n.state.Status.Rollouts[name] = *r
	}
}

// A simulatedCluster connects real agents with the controller's real decisions.
type simulatedCluster struct {
	t         *testing.T
	nodes     []*simulatedNode
	policy    v1alpha1.RolloutPolicy
	configs   map[string]v1alpha1.NodeConfig
	manifests map[string]string
	deleted   map[types.UID]bool
}

func newSimulatedCluster(t *testing.T, size int) *simulatedCluster {
	c := &simulatedCluster{t: t, configs: map[string]v1alpha1.NodeConfig{}, deleted: map[types.UID]bool{}}

	for i := range size {
		n := &simulatedNode{simulatedHost: newSimulatedHost(t), state: new(v1alpha1.NodeState)}

		n.state.Name = fmt.Sprint("node-", i)
		n.state.Status.Rollouts = map[string]v1alpha1.NodeRollout{}
		n.api = &scripted{Source: n.Source}
		n.Source = n.api
		n.agent.backend.coordinator = n
		n.agent.openUpdates()

		c.nodes = append(c.nodes, n)
	}

	return c
}

// commit does what Flux does: it applies the manifests, and a moment later deletes the other NodeConfigs.
func (c *simulatedCluster) commit(manifests map[string]string) {
	for name, manifest := range manifests {
		if manifest != c.manifests[name] {
			c.apply(name, manifest)
		}
	}

	c.step()

	for name, nc := range c.configs {
		if manifests[name] != "" {
			continue
		}

		delete(c.configs, name)
		c.deleted[nc.UID] = true

		for _, n := range c.nodes {
			n.api.fresh.Deleted = append(n.api.fresh.Deleted, name)
		}
	}

	c.manifests = manifests
	settle(c.step)
	c.t.Logf("rollouts: %+v", c.policy.Status.Rollouts)
}

func (c *simulatedCluster) apply(name, manifest string) {
	before, exists := c.configs[name]
	if !exists {
		before.UID = types.UID(fmt.Sprint(name, time.Now().Unix()))
		before.CreationTimestamp = metav1.Now()
	}

	doc := nodetest.Read(manifest)
	doc.NodeConfig.UID = before.UID
	doc.NodeConfig.CreationTimestamp = before.CreationTimestamp
	doc.NodeConfig.Generation = before.Generation + 1
	c.configs[name] = *doc.NodeConfig

	for _, n := range c.nodes {
		d := nodeconfig.New(name, doc, n.Env.Handlers)
		d.Pack()

		n.api.fresh.Updated = append(n.api.fresh.Updated, d)
	}
}

func (c *simulatedCluster) step() {
	snapshot := rollout.Cluster{Policy: &c.policy, Configs: slices.Collect(maps.Values(c.configs)), Deletions: c.deleted}

	for _, n := range c.nodes {
		n.pass(c.t)
		snapshot.Nodes = append(snapshot.Nodes, &rollout.Node{Name: n.state.Name, UID: types.UID(n.state.Name), Ready: true, State: n.state})
	}

	snapshot.Now = time.Now()

	decision := rollout.Decide(snapshot)
	c.policy.Status = decision.Status

	for _, n := range c.nodes {
		if slot, ok := decision.Slots[n.state.Name]; ok {
			n.state.Spec = rollout.WithSlot(n.state, slot)
		}
	}
}

func TestSoakCommits_cluster(t *testing.T) {
	t.Parallel()

	commits.Seeds(t, 1, func(t *testing.T, seed uint64) {
		synctest.Test(t, func(t *testing.T) {
			c := newSimulatedCluster(t, 2)
			system := commits.System{Rollout: true, Checked: true, Commit: c.commit}

			for _, n := range c.nodes {
				system.Roots = append(system.Roots, n.Env.Root)
			}

			commits.Run(t, system, seed, 4)
		})
	})
}
