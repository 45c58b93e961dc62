package rollout

import (
	"cmp"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/tlspu/keel/api/v1alpha1"
)

// world simulates an API server with optimistic locking, and the agents. Stored objects are
// never modified, so a pointer serves as a resourceVersion and a copy of the struct as a cache.
type world struct {
	policy  *v1alpha1.RolloutPolicy
	configs []v1alpha1.NodeConfig
	nodes   []*Node // nil once deleted; State is unset
	states  []*v1alpha1.NodeState
	drains  map[int64]error
	deleted map[int64]bool
	now     time.Time

	blocked     map[string]bool // nodes that cannot be drained
	unreachable []int           // nodes whose agent does not report
	// selector is that of all NodeConfigs; nil selects every node.
	selector *metav1.LabelSelector
}

func nodeName(i int) string { return fmt.Sprintf("n%03d", i) }

func nodeIndex(name string) int {
	i, _ := strconv.Atoi(name[1:])
	return i
}

func newWorld(nodes int, maxUnavailable string) *world {
	w := &world{policy: &v1alpha1.RolloutPolicy{}, drains: map[int64]error{}, deleted: map[int64]bool{}, blocked: map[string]bool{}, now: time.Date(2026, 3, 2, 12, 0, 0, 0, time.UTC)}
	w.policy.Spec.Budgets = []v1alpha1.Budget{{MaxUnavailable: intstr.Parse(maxUnavailable)}}
	for range nodes {
		w.addNode()
	}
	return w
}

func (w *world) addNode() int {
	name := nodeName(len(w.nodes))
	w.nodes = append(w.nodes, &Node{Name: name, UID: types.UID(name), Ready: true})
	w.states = append(w.states, &v1alpha1.NodeState{ObjectMeta: metav1.ObjectMeta{Name: name}})
	return len(w.nodes) - 1
}

func (w *world) editNode(i int, edit func(*Node)) {
	if w.nodes[i] != nil {
		n := *w.nodes[i]
		edit(&n)
		w.nodes = slices.Clone(w.nodes)
		w.nodes[i] = &n
	}
}

func (w *world) setReady(i int, ready bool) {
	w.editNode(i, func(n *Node) { n.Ready = ready })
}

func (w *world) deleteNode(i int) {
	w.nodes = slices.Clone(w.nodes)
	w.nodes[i] = nil
}

// collectGarbage deletes the NodeStates of deleted Nodes.
func (w *world) collectGarbage() {
	for i, s := range w.states {
		if g := s.Spec.Slot; w.nodes[i] == nil && g != nil {
			w.deleted[g.ID] = s.Status.AcceptedSlotID >= g.ID
		}
	}
}

func (w *world) editState(i int, edit func(*v1alpha1.NodeState)) {
	s := w.states[i].DeepCopy()
	if s.Status.Rollouts == nil {
		s.Status.Rollouts = map[string]v1alpha1.NodeRollout{}
	}
	edit(s)
	w.states = slices.Clone(w.states)
	w.states[i] = s
}

// apply creates or edits a NodeConfig. Its revision is stored in spec.type, and fails on every
// node if it begins with "bad".
func (w *world) apply(name, revision string, spec v1alpha1.Rollout) {
	nc := v1alpha1.NodeConfig{ObjectMeta: metav1.ObjectMeta{Name: name, UID: types.UID(name), Generation: 1}, Spec: v1alpha1.NodeConfigSpec{Type: revision, Rollout: &spec, NodeSelector: w.selector}}
	nc.CreationTimestamp = metav1.NewTime(w.now)
	if old := w.config(name); old != nil {
		nc.CreationTimestamp = old.CreationTimestamp
		nc.Generation = old.Generation + 1
	}
	w.deleteConfig(name)
	w.configs = append(w.configs, nc)
}

func (w *world) deleteConfig(name string) {
	w.configs = slices.DeleteFunc(slices.Clone(w.configs), func(nc v1alpha1.NodeConfig) bool { return nc.Name == name })
}

func (w *world) config(name string) *v1alpha1.NodeConfig {
	for i := range w.configs {
		if w.configs[i].Name == name {
			return &w.configs[i]
		}
	}
	return nil
}

// report makes an idle agent report the latest revisions.
func (w *world) report(i int) {
	for _, nc := range w.configs {
		r := w.states[i].Status.Rollouts[nc.Name]
		if w.states[i].Updating() || r.ObservedGeneration == nc.Generation || slices.Contains(w.unreachable, i) {
			continue
		}
		if r.UID, r.ObservedGeneration = nc.UID, nc.Generation; r.UpdateRevision != nc.Spec.Type {
			if r.UpdateRevision, r.Phase = nc.Spec.Type, v1alpha1.PhaseWaiting; r.CurrentRevision == r.UpdateRevision {
				r.Phase = v1alpha1.PhaseUpdated
			}

			r.Retry = ""
		}
		w.editState(i, func(s *v1alpha1.NodeState) { s.Status.Rollouts[nc.Name] = r })
	}
}

// accept makes an agent begin the update that it has a slot for.
func (w *world) accept(i int) bool {
	g, open := w.states[i].OpenSlot()
	isOutdated := func(assigned v1alpha1.SlotRevision) bool {
		return w.states[i].Status.Rollouts[assigned.NodeConfig].UpdateRevision != assigned.Revision
	}

	if !open || w.nodes[i] == nil || w.states[i].Updating() || slices.ContainsFunc(g.Revisions, isOutdated) {
		return false
	}

	w.editState(i, func(s *v1alpha1.NodeState) { s.Status.AcceptedSlotID = g.ID })

	for _, assigned := range g.Revisions {
		w.editReport(i, assigned.NodeConfig, func(r *v1alpha1.NodeRollout) { r.Phase = v1alpha1.PhaseUpdating })
	}

	return true
}

func isBad(assigned v1alpha1.SlotRevision) bool {
	return strings.HasPrefix(assigned.Revision, "bad")
}

func (w *world) finish(i int, fail bool) {
	if !w.states[i].Updating() || w.nodes[i] == nil {
		return
	}

	g := w.states[i].Spec.Slot
	fail = fail || slices.ContainsFunc(g.Revisions, isBad)

	for _, assigned := range g.Revisions {
		w.editReport(i, assigned.NodeConfig, func(r *v1alpha1.NodeRollout) {
			r.SlotID = 0
			r.JoinError = ""
			r.Retry = ""
			r.FailedBefore = fail && g.Purpose != v1alpha1.PurposeJoin && len(g.Revisions) == 1

			switch {
			case fail && g.Purpose != v1alpha1.PurposeJoin && len(g.Revisions) > 1:
				r.Phase = v1alpha1.PhaseWaiting
				r.Retry = v1alpha1.RetrySuspected
			case fail && g.Purpose == v1alpha1.PurposeJoin:
				r.Phase = v1alpha1.PhaseWaiting
				r.JoinError = "kubelet crashed"
			case fail, g.Rollback:
				r.Phase = v1alpha1.PhaseRolledBack
				r.Message = "kubelet crashed"
			default:
				r.Phase = v1alpha1.PhaseUpdated
				r.PreviousRevision = r.CurrentRevision
				r.CurrentRevision = assigned.Revision
				r.SlotID = g.ID
			}

			if g.Rollback {
				r.CurrentRevision = r.PreviousRevision
			}
		})
	}
}

// addNewNode adds a node as an autoscaler does.
func (w *world) addNewNode(tainted bool) int {
	i := w.addNode()

	w.editState(i, func(s *v1alpha1.NodeState) { s.CreationTimestamp = metav1.NewTime(w.now) })
	w.editNode(i, func(n *Node) {
		n.Created = w.now
		n.Starting = tainted
	})

	return i
}

// lose turns a node off, and leaves its Node.
func (w *world) lose(i int) {
	w.setReady(i, false)
	w.unreachable = append(w.unreachable, i)
}

// undo does what keel rollout undo does.
func (w *world) undo(name string) {
	nc := w.config(name)
	w.policy = w.policy.DeepCopy()
	status := &w.policy.Status

	isLatest := func(p v1alpha1.RolloutProgress) bool { return p.UID == nc.UID && p.Revision == nc.Spec.Type }
	if !slices.ContainsFunc(status.Rollouts, isLatest) {
		status.Rollouts = append(status.Rollouts, v1alpha1.RolloutProgress{
			NodeConfig:         name,
			UID:                nc.UID,
			Revision:           nc.Spec.Type,
			ObservedGeneration: nc.Generation,
			FirstSlotID:        status.LastSlotID + 1,
		})
	}

	status.Rollouts[slices.IndexFunc(status.Rollouts, isLatest)].Undo = &v1alpha1.Undo{}
}

func (w *world) cluster() Cluster {
	c := Cluster{Policy: w.policy, Configs: w.configs, Drains: w.drains, DeletedSlots: w.deleted, Now: w.now}
	for i, n := range w.nodes {
		if n != nil {
			joined := *n
			joined.State = w.states[i]
			c.Nodes = append(c.Nodes, &joined)
		}
	}
	return c
}

// decide does what the reconciler does with the given cache. It returns the remaining writes.
func (w *world) decide(cache world) (writes []func()) {
	if cache.policy != w.policy {
		return nil
	}
	d := Decide(cache.cluster())
	if !reflect.DeepEqual(d.Status, w.policy.Status) {
		w.policy = &v1alpha1.RolloutPolicy{Spec: w.policy.Spec, Status: d.Status}
	}
	for i := range cache.nodes {
		name := nodeName(i)
		if g, ok := d.Slots[name]; ok {
			writes = append(writes, func() {
				if cache.states[i] == w.states[i] {
					w.editState(i, func(s *v1alpha1.NodeState) { s.Spec = WithSlot(s, g) })
				}
			})
		}
		if patch := nodePatch(d, name); patch != nil {
			writes = append(writes, func() {
				if cache.nodes[i] == w.nodes[i] {
					w.editNode(i, patch)
				}
			})
		}
		if request, ok := d.Reboots[name]; ok {
			writes = append(writes, func() {
				if cache.states[i] == w.states[i] {
					w.editState(i, func(s *v1alpha1.NodeState) { s.Spec.ConfirmedReboot = request })
				}
			})
		}
		if id, ok := d.Drain[name]; ok {
			writes = append(writes, func() {
				if cache.drains[id] = nil; w.blocked[name] {
					cache.drains[id] = errors.New("pod default/db: disruption budget")
				}
			})
		}
	}
	return writes
}

// nodePatch returns the one change that a decision makes to a Node, or nil.
func nodePatch(d Decision, name string) func(*Node) {
	id, cordon := d.Cordon[name]
	changesCordon := cordon || slices.Contains(d.Uncordon, name)
	protected, changesProtection := d.Protect[name]

	if !changesCordon && !changesProtection {
		return nil
	}

	return func(n *Node) {
		if changesCordon {
			n.Cordoned = cordon
			n.CordonedFor = id
		}
		if changesProtection {
			n.Protected = protected
		}
	}
}

// editReport changes what a node says about a NodeConfig.
func (w *world) editReport(i int, name string, edit func(*v1alpha1.NodeRollout)) {
	w.editState(i, func(s *v1alpha1.NodeState) {
		report := s.Status.Rollouts[name]
		edit(&report)
		s.Status.Rollouts[name] = report
	})
}

// step lets the agents report and the controller settle. It returns the nodes with open slots.
func (w *world) step() (assigned []int) {
	for i := range w.nodes {
		w.report(i)
	}
	for range 6 {
		for _, write := range w.decide(*w) {
			write()
		}
	}
	for i, s := range w.states {
		if _, open := s.OpenSlot(); open && w.nodes[i] != nil {
			assigned = append(assigned, i)
		}
	}
	return assigned
}

// wave runs the updates of one step to completion.
func (w *world) wave() []int {
	assigned := w.step()
	for _, i := range assigned {
		w.accept(i)
		w.finish(i, false)
	}
	return assigned
}

// run returns the sizes of all further waves.
func (w *world) run() (sizes []int) {
	for n := len(w.wave()); n > 0 && len(sizes) < 1000; n = len(w.wave()) {
		sizes = append(sizes, n)
	}
	return sizes
}

func (w *world) progress(name string) string {
	p := cmp.Or(Progress(w.policy, w.config(name)), &v1alpha1.RolloutProgress{})
	return string(p.State) + ": " + p.Message
}

// leftovers lists the slots and the controller's cordons.
func (w *world) leftovers() (names []string) {
	for _, slot := range w.policy.Status.Slots {
		names = append(names, "slot "+slot.Node)
	}
	for _, n := range w.nodes {
		if n != nil && n.CordonedFor != 0 {
			names = append(names, "cordon "+n.Name)
		}
		if n != nil && n.Protected {
			names = append(names, "protection "+n.Name)
		}
	}
	return names
}
