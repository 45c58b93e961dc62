package controller

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"

	"github.com/tlspu/keel/api/kata"
	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/kubernetes/internal/kubeclient"
	"github.com/tlspu/keel/core/drift"
)

// finalizer keeps a deleted KataConfig until its Nodes are torn down.
const finalizer = "keel.tlspu.io/kata-config"

// kataConfigs delivers KataConfigs to the Nodes beside them.
type kataConfigs struct {
	delivery
	events  *kubeclient.EventRecorder
	table   table[v1alpha1.KataConfig]
	configs map[string]*v1alpha1.KataConfig
	owners  []*kataOwner         // oldest first, without deleted ones
	wrote   map[string]time.Time // when the status was last written
	ending  map[string]look      // the first one after the deletion: before that nobody asked the agents
}

// A kataOwner is a KataConfig with its selector.
type kataOwner struct {
	owner
	selector labels.Selector
}

func newKataConfigs(ctx context.Context, s *site, events *kubeclient.EventRecorder) *kataConfigs {
	k := &kataConfigs{events: events, configs: map[string]*v1alpha1.KataConfig{}, wrote: map[string]time.Time{}, ending: map[string]look{}}
	k.delivery = delivery{site: s, prefix: title(""), oldest: k.oldest, sources: map[kata.Ref]*source{}}
	k.table.row = func(o metav1.Object) *v1alpha1.KataConfig { return o.(*v1alpha1.KataConfig) }
	k.table.same = func(a, b *v1alpha1.KataConfig) bool {
		return a.UID == b.UID && a.Generation == b.Generation && a.DeletionTimestamp.Equal(b.DeletionTimestamp) &&
			slices.Equal(a.Finalizers, b.Finalizers) && equality.Semantic.DeepEqual(a.Status, b.Status)
	}
	follow(ctx, s, &k.table, kubeclient.Watch{Group: v1alpha1.GroupVersion, Resource: "kataconfigs", Example: &v1alpha1.KataConfig{}})
	return k
}

// title names a KataConfig in OwnerAnnotation and in the schedule.
func title(name string) string { return v1alpha1.KataConfigKind + " " + name }

func (k *kataConfigs) refresh(_ context.Context, nodes []string) {
	configs, synced := k.table.take(k.configs)
	if !synced {
		return
	}
	first := k.owners == nil
	if len(configs) > 0 || first {
		k.own()
	}
	if len(configs) > 0 || first || k.renewed {
		k.renewed = false
		nodes = slices.Collect(maps.Keys(k.nodes))
	}
	k.schedule(nodes)
	for _, name := range configs {
		if k.configs[name] == nil {
			k.loop.Schedule.Remove(title(name))
			delete(k.wrote, name)
			delete(k.ending, name)
			k.metrics.counted(name, nil)
		}
	}
	if len(configs)+len(nodes) == 0 {
		return
	}
	now := k.env.Now()
	for name, c := range k.configs {
		delay := time.Duration(0)
		if c.Status.ObservedGeneration == c.Generation && c.DeletionTimestamp == nil {
			delay = max(k.times.status/10, k.wrote[name].Add(k.times.status).Sub(now))
		}
		k.loop.Schedule.Put(drift.Item{ID: title(c.Name), Interval: k.times.look, Target: func() drift.Target { return k.target(name) }}, now, delay)
	}
}

// own finds out which KataConfigs declare what. One without the finalizer touches no Node,
// because its deletion could leave the file there.
func (k *kataConfigs) own() {
	k.owners = []*kataOwner{}
	configs := slices.SortedFunc(maps.Values(k.configs), func(a, b *v1alpha1.KataConfig) int {
		return cmp.Or(a.CreationTimestamp.Compare(b.CreationTimestamp.Time), strings.Compare(a.Name, b.Name))
	})
	var all []*owner
	for _, c := range configs {
		if c.DeletionTimestamp != nil {
			continue
		}
		o := &kataOwner{owner: owner{title: title(c.Name), ref: c.Ref()}, selector: labels.Nothing()}
		o.idle, o.early = c.Validate().Err() != nil, !slices.Contains(c.Finalizers, finalizer)
		if selector, err := metav1.LabelSelectorAsSelector(&c.Spec.NodeSelector); err == nil {
			o.selector = selector
		}
		k.owners, all = append(k.owners, o), append(all, &o.owner)
	}
	k.need(all)
}

func (k *kataConfigs) oldest(_ string, n *node) *owner {
	for _, o := range k.owners {
		if o.selector.Matches(n.labels) {
			return &o.owner
		}
	}
	return nil
}

// A kataTarget reports on a KataConfig, and lets a deleted one go after the tear-down.
type kataTarget struct {
	k      *kataConfigs
	id     string
	now    *v1alpha1.KataConfig // nil: it is gone
	known  string               // its resourceVersion
	held   bool                 // the finalizer must be there
	status v1alpha1.KataConfigStatus
	left   []string // Nodes that were not torn down in time
}

// target returns the target for the current state, which it does not leave during a run.
func (k *kataConfigs) target(name string) drift.Target {
	t := &kataTarget{k: k, id: title(name)}
	t.now, t.known = k.table.get(name)
	if t.now != nil {
		t.judge()
	}
	return t
}

func (t *kataTarget) judge() {
	c, now := t.now, t.k.env.Now()
	t.held = true
	t.status = *c.Status.DeepCopy()
	if t.k.unread(c) {
		return // the previous status stays for a moment
	}
	t.status.ObservedGeneration = c.Generation
	condition := metav1.Condition{Type: v1alpha1.KataConfigReady, Status: metav1.ConditionFalse, ObservedGeneration: c.Generation, LastTransitionTime: metav1.Time{Time: now}}
	if c.DeletionTimestamp != nil {
		if t.k.ending[c.Name].uid != c.UID {
			t.k.ending[c.Name] = look{c.UID, now}
		}
		left := t.k.remaining(title(c.Name))
		t.held = len(left) > 0 && now.Sub(t.k.ending[c.Name].at) < t.k.times.agent &&
			slices.Contains(c.Finalizers, finalizer) // the server accepts no new one
		if !t.held {
			t.left = left
		}
		condition.Reason = reasonPending
		condition.Message = fmt.Sprintf("the file must be removed from %s, for at most %s", some(left), t.k.times.agent)
		t.status.Counts = &v1alpha1.NodeCounts{Matched: int32(len(left)), Pending: int32(len(left))}
	} else {
		counts, reason, message := t.k.count(c)
		t.status.Counts, condition.Reason, condition.Message = &counts, reason, message
		switch reason {
		case reasonReady, reasonNoNodes:
			condition.Status = metav1.ConditionTrue
		case reasonUnread:
			condition.Status = metav1.ConditionUnknown
		}
	}
	meta.SetStatusCondition(&t.status.Conditions, condition)
	t.k.metrics.counted(c.Name, t.status.Counts)
}

// unread reports whether a KataConfig waits for the first answer about its source.
func (k *kataConfigs) unread(c *v1alpha1.KataConfig) bool {
	s := k.sources[(&owner{ref: c.Ref()}).content()]
	return c.DeletionTimestamp == nil && s != nil && !s.known() && s.message == ""
}

// remaining returns the Nodes of an owner that are not torn down.
func (k *kataConfigs) remaining(title string) (left []string) {
	for name, n := range k.nodes {
		if n.title() == title && (n.ref != "" || n.applied != "" || n.labels[kata.Label] != "") {
			left = append(left, name)
		}
	}
	slices.Sort(left)
	return left
}

// some names the first of several Nodes.
func some(nodes []string) string {
	switch len(nodes) {
	case 0:
		return "no node"
	case 1:
		return "node " + nodes[0]
	}
	return fmt.Sprintf("%d nodes, such as %s", len(nodes), nodes[0])
}

// count returns the state of the delivery to all selected Nodes. The reason is that of the
// worst.
func (k *kataConfigs) count(c *v1alpha1.KataConfig) (counts v1alpha1.NodeCounts, reason, message string) {
	i := slices.IndexFunc(k.owners, func(o *kataOwner) bool { return o.title == title(c.Name) })
	if i < 0 {
		return counts, reasonPending, "it was not read yet"
	}
	o := k.owners[i]
	s := k.source(&o.owner)
	first := map[string]string{} // reasons, with the first Node of each
	for _, name := range slices.Sorted(maps.Keys(k.nodes)) {
		n := k.nodes[name]
		if !o.selector.Matches(n.labels) {
			continue
		}
		counts.Matched++
		reason, why := state(n, &o.owner, k.oldest(name, n), s, k.prefix, k.late(n, s))
		switch reason {
		case reasonReady:
			counts.Ready++
		case reasonPending:
			counts.Pending++
		default:
			counts.Failed++
		}
		if first[reason] == "" {
			first[reason] = name + ": " + why
		}
	}
	err := c.Validate().Err()
	switch {
	case err != nil:
		return counts, reasonInvalid, err.Error()
	case s.known() && !s.present():
		return counts, s.reason, s.message
	case !s.known() && s.message != "":
		return counts, reasonUnread, s.message
	case counts.Matched == 0:
		return counts, reasonNoNodes, "spec.nodeSelector matches no node"
	}
	for _, reason := range []string{reasonNodeDown, reasonConflict, reasonWriteFailed, reasonRestartFailed, reasonPending} {
		if example := first[reason]; example != "" {
			return counts, reason, fmt.Sprintf("%d of %d nodes are ready; %s", counts.Ready, counts.Matched, example)
		}
	}
	return counts, reasonReady, fmt.Sprintf("all %d nodes have the content", counts.Matched)
}

func (t *kataTarget) ID() string { return t.id }

// The leaves of a kataTarget.
const (
	heldLeaf   = "finalizer"
	statusLeaf = "status"
)

// Observe compares the object with what it must be.
func (t *kataTarget) Observe(context.Context) (declared, observed drift.State, err error) {
	if t.now == nil {
		return nil, nil, nil
	}
	declared = drift.State{{Path: drift.Path{heldLeaf}, Value: t.held}}
	observed = drift.State{{Path: drift.Path{heldLeaf}, Value: slices.Contains(t.now.Finalizers, finalizer)}}
	if t.held {
		declared = append(declared, drift.Field{Path: drift.Path{statusLeaf}, Value: text(t.status)})
		observed = append(observed, drift.Field{Path: drift.Path{statusLeaf}, Value: text(t.now.Status)})
	}
	return declared, observed, nil
}

func text(status any) string {
	data, _ := json.Marshal(status) // has only values that can be encoded
	return string(data)
}

// Plan returns a patch for each difference.
func (t *kataTarget) Plan(_ context.Context, r drift.Report) (steps []drift.Step, err error) {
	if f, _ := r.At(drift.Path{heldLeaf}); f.Verdict == drift.Drift {
		steps = append(steps, drift.Step{Text: "patch the finalizer", Writes: []drift.Path{{heldLeaf}}, Do: t.hold})
	}
	if f, _ := r.At(drift.Path{statusLeaf}); f.Verdict == drift.Drift {
		steps = append(steps, drift.Step{Text: "patch the status", Writes: []drift.Path{{statusLeaf}}, Do: t.report})
	}
	return steps, nil
}

// hold adds or removes the finalizer.
func (t *kataTarget) hold(ctx context.Context) (bool, error) {
	list := slices.DeleteFunc(slices.Clone(t.now.Finalizers), func(f string) bool { return f == finalizer })
	if t.held {
		list = append(list, finalizer)
	}
	changed, err := t.patch(ctx, "", map[string]any{"metadata": map[string]any{"finalizers": list}})
	if err == nil && len(t.left) > 0 {
		t.event("Warning", "TearDownIncomplete", fmt.Sprintf("after %s the file may still be on %s: an agent removes it when the node is back", t.k.times.agent, some(t.left)))
	}
	return changed, err
}

// report writes the status, and emits an Event for a new reason.
func (t *kataTarget) report(ctx context.Context) (bool, error) {
	t.k.wrote[t.now.Name] = t.k.env.Now()
	before := meta.FindStatusCondition(t.now.Status.Conditions, v1alpha1.KataConfigReady)
	changed, err := t.patch(ctx, "status", map[string]any{"status": t.status})
	if after := meta.FindStatusCondition(t.status.Conditions, v1alpha1.KataConfigReady); err == nil && (before == nil || before.Reason != after.Reason) {
		kind := "Normal"
		if !slices.Contains([]string{reasonReady, reasonNoNodes, reasonPending}, after.Reason) {
			kind = "Warning"
		}
		t.event(kind, after.Reason, after.Message)
	}
	return changed, err
}

func (t *kataTarget) event(kind, reason, message string) {
	t.k.events.Event(corev1.ObjectReference{
		APIVersion: v1alpha1.GroupVersion.String(), Kind: v1alpha1.KataConfigKind, Name: t.now.Name, UID: t.now.UID,
	}, kind, reason, message)
}

// patch changes the object if it is still the one that is known.
func (t *kataTarget) patch(ctx context.Context, part string, change map[string]any) (bool, error) {
	name, resource := t.now.Name, "kataconfigs"
	metadata, _ := change["metadata"].(map[string]any)
	if metadata == nil {
		metadata = map[string]any{}
		change["metadata"] = metadata
	}
	metadata["resourceVersion"] = t.known
	body, err := json.Marshal(change)
	if err != nil {
		return false, err
	}
	request := t.k.client.Group(v1alpha1.GroupVersion).Patch(types.MergePatchType).Resource(resource).Name(name).Body(body)
	if part != "" {
		request.SubResource(part)
		resource += "/" + part
	}
	answer, err := t.k.send(ctx, request, "patch", resource, name)
	if err != nil {
		return false, err
	}
	c := new(v1alpha1.KataConfig)
	if err := json.Unmarshal(answer, c); err != nil {
		return true, fmt.Errorf("patch %s of %s: read the answer: %w", resource, name, err)
	}
	t.now, t.known = c, c.ResourceVersion
	t.k.table.learn(c)
	return true, nil
}
