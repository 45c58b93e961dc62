package controller

import (
	"context"
	"encoding/json"
	"fmt"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/kubernetes/internal/kubeclient"
	"github.com/tlspu/keel/core/drift"
)

// nodeConfigs writes counts and conditions to the status of NodeConfigs, and removes the
// results of Nodes that are gone.
type nodeConfigs struct {
	*site
	configTable table[v1alpha1.NodeConfig]
	configs     map[string]*v1alpha1.NodeConfig
	stateTable  table[nodeState]
	states      map[string]*nodeState
	due         map[string]bool // since the last look
	looked      map[string]look // when the results were last counted, by NodeConfig
}

// A look is when the controller looked at an object. A later object of the same name has
// another UID.
type look struct {
	uid types.UID
	at  time.Time
}

// newNodeConfigs follows the NodeConfigs and NodeStates until ctx ends.
func newNodeConfigs(ctx context.Context, s *site) *nodeConfigs {
	c := &nodeConfigs{site: s, configs: map[string]*v1alpha1.NodeConfig{}, states: map[string]*nodeState{}, due: map[string]bool{}, looked: map[string]look{}}
	c.configTable.row = slimConfig
	c.configTable.same = func(a, b *v1alpha1.NodeConfig) bool { return a.ResourceVersion == b.ResourceVersion }
	c.stateTable.row = newState
	c.stateTable.same = func(a, b *nodeState) bool { return a.version == b.version }
	follow(ctx, s, &c.configTable, kubeclient.Watch{Group: v1alpha1.GroupVersion, Resource: "nodeconfigs", Example: &v1alpha1.NodeConfig{}})
	follow(ctx, s, &c.stateTable, kubeclient.Watch{Group: v1alpha1.GroupVersion, Resource: "nodestates", Example: &v1alpha1.NodeState{}})
	return c
}

// slimConfig drops what the counts do not need.
func slimConfig(o metav1.Object) *v1alpha1.NodeConfig {
	nc := *o.(*v1alpha1.NodeConfig)
	nc.Annotations = nil // kubectl apply stores the spec there
	nc.Spec = v1alpha1.NodeConfigSpec{NodeSelector: nc.Spec.NodeSelector, Suspend: nc.Spec.Suspend}
	nc.Status.Nodes = slimResults(nc.Status.Nodes)
	return &nc
}

func newState(o metav1.Object) *nodeState {
	s := &nodeState{version: o.GetResourceVersion(), results: slimResults(o.(*v1alpha1.NodeState).Status.Configs)}
	for _, owner := range o.GetOwnerReferences() {
		if owner.Kind == "Node" {
			s.owner = owner.UID
		}
	}
	return s
}

// slimResults drops the digests, the largest part of most results.
func slimResults(results map[string]v1alpha1.NodeStatus) map[string]v1alpha1.NodeStatus {
	slim := make(map[string]v1alpha1.NodeStatus, len(results))
	for name, r := range results {
		r.TriggerDigest = ""
		slim[name] = r
	}
	return slim
}

// refresh schedules the NodeConfigs whose counts may have changed. It limits how often that
// is for each: counting takes milliseconds with thousands of nodes, and all agents receive
// what is written.
func (c *nodeConfigs) refresh(_ context.Context, nodes []string) {
	configs, read := c.configTable.take(c.configs)
	states, synced := c.stateTable.take(c.states)
	for _, name := range configs {
		c.due[name] = true
	}
	if len(nodes)+len(states) > 0 {
		for name := range c.configs {
			c.due[name] = true
		}
	}
	if !read || !synced {
		return
	}
	now := c.env.Now()
	for name := range c.due {
		id, nc := "NodeConfig "+name, c.configs[name]
		if nc == nil {
			c.loop.Schedule.Remove(id)
			delete(c.looked, name)
			continue
		}
		delay := time.Duration(0)
		if last := c.looked[name]; last.uid == nc.UID {
			delay = max(0, last.at.Add(c.times.status).Sub(now))
		}
		c.loop.Schedule.Put(drift.Item{ID: id, Rank: 2, Interval: time.Hour, Target: func() drift.Target { return c.target(id, name) }}, now, delay)
	}
	clear(c.due)
}

// A summaryTarget is the summary in the status of one NodeConfig.
type summaryTarget struct {
	c    *nodeConfigs
	id   string
	now  *v1alpha1.NodeConfig
	want summary
}

// target counts the results for a NodeConfig.
func (c *nodeConfigs) target(id, name string) drift.Target {
	nc, now := c.configs[name], c.env.Now()
	c.looked[name] = look{nc.UID, now}
	return &summaryTarget{c: c, id: id, now: nc, want: summarize(nc, c.nodes, c.states, now)}
}

func (t *summaryTarget) ID() string { return t.id }

// Observe compares the last known status with the summary. It waits while the Nodes cannot be
// read: the result of a new one would look like that of one that is gone.
func (t *summaryTarget) Observe(context.Context) (declared, observed drift.State, err error) {
	if err := t.c.client.LastError(nodesFeed().String()); err != nil {
		return nil, nil, &drift.Wait{Until: t.c.env.Now().Add(t.c.times.status), Reason: err.Error()}
	}
	now := summary{t.now.Status.Counts, t.now.Status.Conditions, gone(t.now, t.c.nodes)}
	return drift.State{{Path: drift.Path{statusLeaf}, Value: text(t.want)}}, drift.State{{Path: drift.Path{statusLeaf}, Value: text(now)}}, nil
}

// Plan returns the patch.
func (t *summaryTarget) Plan(context.Context, drift.Report) ([]drift.Step, error) {
	return []drift.Step{{Text: "patch the status", Writes: []drift.Path{{statusLeaf}}, Do: t.patch}}, nil
}

// patch writes only what the controller owns, and no resourceVersion: agents write their
// results to the same object all the time, and each of them would be a conflict.
func (t *summaryTarget) patch(ctx context.Context) (changed bool, err error) {
	status := map[string]any{"counts": t.want.Counts, "conditions": t.want.Conditions}
	remove := map[string]any{}
	for _, name := range gone(t.now, t.c.nodes) {
		remove[name] = nil
		status["nodes"] = remove
	}
	body, err := json.Marshal(map[string]any{"status": status})
	if err != nil {
		return false, err
	}
	request := t.c.client.Group(v1alpha1.GroupVersion).Patch(types.MergePatchType).Resource("nodeconfigs").Name(t.now.Name).SubResource("status").Body(body)
	answer, err := t.c.send(ctx, request, "patch", "nodeconfigs/status", "of "+t.now.Name)
	if err != nil {
		return false, err
	}
	nc := new(v1alpha1.NodeConfig)
	if err := json.Unmarshal(answer, nc); err != nil {
		return true, fmt.Errorf("patch nodeconfigs/status of %s: read the answer: %w", t.now.Name, err)
	}
	t.now = t.c.configTable.learn(nc)
	return true, nil
}
