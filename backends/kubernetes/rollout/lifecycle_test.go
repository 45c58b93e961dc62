package rollout

import (
	"flag"
	"fmt"
	"maps"
	"os"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/test/support/nodehistory"
)

// TestSoakLifecycle plays the histories that test/kubernetes plays on real nodes: 100, or 5,000 with KEEL_SOAK=1.
func TestSoakLifecycle(t *testing.T) {
	if os.Getenv("KEEL_SOAK") == "1" {
		if err := flag.Set("rapid.checks", "5000"); err != nil {
			t.Fatal(err)
		}
	}

	rapid.Check(t, func(t *rapid.T) {
		limit := rapid.IntRange(1, 2).Draw(t, "budget")
		l := &lifecycle{
			world:   newWorld(rapid.IntRange(2, 5).Draw(t, "nodes"), fmt.Sprint(limit)),
			t:       t,
			limit:   limit,
			taints:  rapid.Bool().Draw(t, "startup taint"),
			applied: map[string]nodehistory.Config{},
			retries: map[string]int{},
			harmed:  map[string]int{},
			mayHalt: map[v1alpha1.SlotRevision]bool{},
		}

		nodehistory.Play(l, nodehistory.Steps().Draw(t, "steps"))
	})
}

// lifecycle is a nodehistory.Cluster.
type lifecycle struct {
	*world
	t      *rapid.T
	limit  int
	taints bool

	// These are by NodeConfig name.
	applied map[string]nodehistory.Config
	retries map[string]int
	harmed  map[string]int // the node with workloads that its revision has broken
	// mayHalt are the revisions that may halt although they are good.
	mayHalt map[v1alpha1.SlotRevision]bool
}

func (l *lifecycle) Apply(c nodehistory.Config) {
	spec := v1alpha1.Rollout{Paused: c.Paused}
	if c.Reboots {
		spec.Disruption = v1alpha1.DisruptionReboot
	}

	revision := fmt.Sprint(c.Content, "-", l.retries[c.Name])
	if old := l.config(c.Name); old != nil && old.Spec.Type != revision {
		delete(l.harmed, c.Name)
	}

	l.applied[c.Name] = c
	l.apply(c.Name, revision, spec)
}

func (l *lifecycle) Delete(name string) { l.deleteConfig(name) }

func (l *lifecycle) latest(name string) v1alpha1.SlotRevision {
	return v1alpha1.SlotRevision{NodeConfig: name, Revision: l.config(name).Spec.Type}
}

func (l *lifecycle) Undo(name string) {
	l.mayHalt[l.latest(name)] = true
	l.undo(name)
}

func (l *lifecycle) Retry(name string) {
	l.retries[name]++
	l.Apply(l.applied[name])
}

func (l *lifecycle) AddNode() { l.addNewNode(l.taints) }

// live returns the youngest node first, so that faults often hit one that joins.
func (l *lifecycle) live() (nodes []int) {
	for i, n := range slices.Backward(l.nodes) {
		if n != nil && !slices.Contains(l.unreachable, i) {
			nodes = append(nodes, i)
		}
	}

	return nodes
}

func (l *lifecycle) pick(node int) int { return l.live()[node%len(l.live())] }

// allowCanaryHalts excuses the halt of the unfinished rollouts that a node has tested.
func (l *lifecycle) allowCanaryHalts(i int) {
	for _, p := range l.policy.Status.Rollouts {
		if g := l.states[i].AcceptedSlot(p.NodeConfig); g.RevisionOf(p.NodeConfig) == p.Revision && g.Purpose != v1alpha1.PurposeJoin {
			l.mayHalt[g.Revisions[0]] = true
		}
	}
}

func (l *lifecycle) LoseNode(node int) {
	if len(l.live()) == 1 {
		return
	}

	i := l.pick(node)
	if !l.nodes[i].Starting {
		l.allowCanaryHalts(i)
	}

	l.lose(i)

	if node%2 == 0 {
		l.deleteNode(i)
	}
}

func (l *lifecycle) ToggleCordon(node int) {
	l.editNode(l.pick(node), func(n *Node) { n.Cordoned = !n.Cordoned })
}

func (l *lifecycle) Reboot(node int) {
	i := l.pick(node)

	l.allowCanaryHalts(i)
	l.setReady(i, false)
	l.step()
	l.finish(i, true)
	l.setReady(i, true)
}

// Wait ends the slots in progress, and begins the next ones.
func (l *lifecycle) Wait() {
	l.now = l.now.Add(30 * time.Second)
	l.collectGarbage()

	for _, i := range l.live() {
		l.finish(i, false)
		l.editState(i, func(s *v1alpha1.NodeState) {
			maps.DeleteFunc(s.Status.Rollouts, func(name string, _ v1alpha1.NodeRollout) bool { return l.config(name) == nil })
		})

		if l.nodes[i].Starting && l.isCurrent(i) {
			l.editNode(i, func(n *Node) { n.Starting = false })
		}
	}

	l.step()

	takenDown := 0

	for _, i := range l.live() {
		if !l.accept(i) || l.nodes[i].Starting {
			continue
		}

		if n := l.nodes[i]; !n.Cordoned || n.CordonedFor != 0 {
			takenDown++
		}

		l.checkHarm(i, *l.states[i].Spec.Slot)
	}

	if takenDown > l.limit {
		l.t.Fatalf("%d healthy nodes are down: %+v", takenDown, l.policy.Status.Slots)
	}
}

func (l *lifecycle) checkHarm(node int, s v1alpha1.SlotSpec) {
	for _, assigned := range s.Revisions {
		if !isBad(assigned) {
			continue
		}

		// The node of a shared slot tries the revision once more, alone.
		if first, isHarmed := l.harmed[assigned.NodeConfig]; isHarmed && first != node && l.nodes[first] != nil {
			l.t.Fatalf("%v has harmed a second node", assigned)
		}

		l.harmed[assigned.NodeConfig] = node
	}
}

func (l *lifecycle) isCurrent(i int) bool {
	return !slices.ContainsFunc(l.configs, func(nc v1alpha1.NodeConfig) bool {
		return l.states[i].Status.Rollouts[nc.Name].CurrentRevision != nc.Spec.Type
	})
}

func (l *lifecycle) Settle(configs []nodehistory.Config) {
	for _, i := range l.unreachable {
		l.deleteNode(i)
	}

	for _, i := range l.live() {
		l.editNode(i, func(n *Node) { n.Cordoned = n.Cordoned && n.CordonedFor != 0 })
	}

	for _, c := range configs {
		if l.mayHalt[l.latest(c.Name)] {
			l.Retry(c.Name)
		}
	}

	for range 200 {
		l.Wait()

		isBehind := func(i int) bool { return !l.isCurrent(i) || l.nodes[i].Starting }
		isHalted := func(c nodehistory.Config) bool {
			return Progress(l.policy, l.config(c.Name)).Is(v1alpha1.RolloutHalted)
		}

		if !slices.ContainsFunc(l.live(), isBehind) && !slices.ContainsFunc(configs, isHalted) && len(l.leftovers()) == 0 {
			return
		}
	}

	l.t.Fatalf("no progress: %v, %+v", l.leftovers(), l.policy.Status.Rollouts)
}
