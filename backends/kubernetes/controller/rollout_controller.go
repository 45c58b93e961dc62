package controller

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strconv"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/events"
	"k8s.io/client-go/util/workqueue"
	ctrl "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/builder"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/event"
	"sigs.k8s.io/controller-runtime/pkg/handler"
	"sigs.k8s.io/controller-runtime/pkg/predicate"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/kubernetes/internal/kubeclient"
	"github.com/tlspu/keel/backends/kubernetes/rollout"
)

const (
	// rolloutTick is how often deadlines are checked and evictions are retried.
	rolloutTick = 2 * time.Second
	// rolloutWorkers is the number of nodes that are patched concurrently.
	rolloutWorkers = 16
)

// RolloutReconciler carries out the decisions of package rollout. All rollouts share the
// budgets, so there is a single request: the RolloutPolicy.
type RolloutReconciler struct {
	client.Client
	Timing
	APIReader client.Reader
	Clientset kubernetes.Interface // for kubectl's drain library
	Recorder  events.EventRecorder

	notBefore time.Time // batches the reports of a large cluster
	drainer   drainer
	// deletedGrants is rollout.Cluster.DeletedGrants, as the watch has reported them.
	deletedGrants sync.Map
}

// rolloutInput is the state that one reconcile works on.
type rolloutInput struct {
	rollout.Cluster
	nodes  map[string]*corev1.Node
	states map[string]*v1alpha1.NodeState
}

// +kubebuilder:rbac:groups=keel.tlspu.io,resources=rolloutpolicies,verbs=get;list;watch;create
// +kubebuilder:rbac:groups=keel.tlspu.io,resources=rolloutpolicies/status,verbs=update
// The admission policy keel-nodestate-grant defines the verb grant.
// +kubebuilder:rbac:groups=keel.tlspu.io,resources=nodestates,verbs=patch;grant

// Reconcile advances all rollouts by one step.
func (r *RolloutReconciler) Reconcile(ctx context.Context, req ctrl.Request) (ctrl.Result, error) {
	if delay := r.notBefore.Sub(r.Now()); delay > 0 {
		return ctrl.Result{RequeueAfter: delay}, nil
	}

	in, err := r.read(ctx, req.Name)
	if err != nil {
		return ctrl.Result{}, err
	}
	defer func() {
		pause := min(time.Duration(len(in.Nodes))*time.Millisecond, time.Second)
		r.notBefore = r.Now().Add(pause)
	}()

	decision := rollout.Decide(in.Cluster)
	current, err := r.store(ctx, in, decision)
	if err != nil {
		return requeueOnConflict(err)
	}
	if !current {
		return ctrl.Result{RequeueAfter: retryInterval}, nil
	}

	r.drainer.sync(ctx, r.Clientset, decision.Drain)

	if err := r.act(ctx, in, decision); err != nil {
		return ctrl.Result{}, err
	}

	inProgress := len(decision.Status.Slots) > 0 || len(decision.Status.Rollouts) > 0
	if decision.Acts() || inProgress {
		return ctrl.Result{RequeueAfter: rolloutTick}, nil
	}

	return ctrl.Result{}, nil
}

func (r *RolloutReconciler) read(ctx context.Context, name string) (rolloutInput, error) {
	policy := &v1alpha1.RolloutPolicy{ObjectMeta: metav1.ObjectMeta{Name: name}}
	var configs v1alpha1.NodeConfigList
	var nodes corev1.NodeList
	var states v1alpha1.NodeStateList

	err := errors.Join(
		client.IgnoreNotFound(r.Get(ctx, client.ObjectKeyFromObject(policy), policy)),
		r.List(ctx, &configs, client.UnsafeDisableDeepCopy),
		r.List(ctx, &nodes, client.UnsafeDisableDeepCopy),
		r.List(ctx, &states, client.UnsafeDisableDeepCopy),
	)

	in := rolloutInput{
		Cluster: rollout.Cluster{
			Policy:  policy,
			Configs: configs.Items,
			Nodes:   rollout.Join(nodes.Items, states.Items),
			Drains:  r.drainer.results(),
			Now:     r.Now(),
		},
		nodes:  map[string]*corev1.Node{},
		states: map[string]*v1alpha1.NodeState{},
	}
	for i, n := range in.Nodes {
		in.nodes[n.Name] = &nodes.Items[i]
		in.states[n.Name] = n.State
	}

	in.DeletedGrants = map[int64]bool{}
	for id, accepted := range r.deletedGrants.Range {
		in.DeletedGrants[id.(int64)] = accepted.(bool)

		hasSlot := slices.ContainsFunc(policy.Status.Slots, func(s v1alpha1.Slot) bool { return s.Grant.ID == id })
		if !hasSlot {
			r.deletedGrants.Delete(id)
		}
	}

	return in, err
}

// recordDeletion remembers whether the agent had accepted the grant of a deleted NodeState.
func (r *RolloutReconciler) recordDeletion(e event.DeleteEvent) bool {
	state := e.Object.(*v1alpha1.NodeState)
	if grant := state.Spec.Grant; grant != nil && !e.DeleteStateUnknown {
		accepted := state.Status.AcceptedGrantID >= grant.ID
		r.deletedGrants.Store(grant.ID, accepted)
	}

	return true
}

// store writes the status of the policy. It reports whether the decision was based on the
// current policy, without which nothing else may be done.
func (r *RolloutReconciler) store(ctx context.Context, in rolloutInput, d rollout.Decision) (current bool, err error) {
	policy := in.Policy.DeepCopy()
	unchanged := equality.Semantic.DeepEqual(policy.Status, d.Status)
	switch {
	case unchanged && !d.Acts():
		return true, nil
	case policy.ResourceVersion == "":
		return false, client.IgnoreAlreadyExists(r.Create(ctx, policy))
	case unchanged:
		err := r.APIReader.Get(ctx, client.ObjectKeyFromObject(policy), policy)
		return policy.ResourceVersion == in.Policy.ResourceVersion, err
	}

	if confirmed, err := r.confirmDeletions(ctx, in); !confirmed {
		return false, err
	}

	policy.Status = d.Status
	if err := r.Status().Update(ctx, policy); err != nil {
		return false, fmt.Errorf("update RolloutPolicy status: %w", err)
	}

	r.recordHalts(in, policy)
	return true, nil
}

// confirmDeletions checks that the Nodes of slots that the cache lacks are really gone. A
// new leader's cache may be older than its predecessor's.
func (r *RolloutReconciler) confirmDeletions(ctx context.Context, in rolloutInput) (bool, error) {
	for _, slot := range in.Policy.Status.Slots {
		if cached := in.nodes[slot.Node]; cached != nil && cached.UID == slot.NodeUID {
			continue
		}

		var live corev1.Node
		err := r.APIReader.Get(ctx, client.ObjectKey{Name: slot.Node}, &live)
		unknown := err != nil && !kubeclient.IsObjectNotFound(err)
		if unknown || live.UID == slot.NodeUID {
			return false, err
		}
	}

	return true, nil
}

func (r *RolloutReconciler) recordHalts(in rolloutInput, stored *v1alpha1.RolloutPolicy) {
	for _, nc := range in.Configs {
		progress := rollout.Progress(stored, &nc)
		if isHalted(progress) && !isHalted(rollout.Progress(in.Policy, &nc)) {
			recordEvent(r.Recorder, &nc, "RollOut", reasonRolloutHalted, progress.Message)
		}
	}
}

// act patches the Nodes and NodeStates. A conflict is no error: the next reconcile decides again.
func (r *RolloutReconciler) act(ctx context.Context, in rolloutInput, d rollout.Decision) error {
	changes := plannedChanges(in, d)
	actions := slices.Sorted(maps.Keys(changes))
	errs := make([]error, len(actions))

	workqueue.ParallelizeUntil(ctx, rolloutWorkers, len(actions), func(i int) {
		c := changes[actions[i]]
		err := r.Patch(ctx, c.next, lockedMergeFrom(c.base))
		if err == nil {
			ctrl.LoggerFrom(ctx).Info("advanced rollout", "action", actions[i])
		} else if !apierrors.IsConflict(err) && !apierrors.IsNotFound(err) {
			errs[i] = fmt.Errorf("%s: %w", actions[i], err)
		}
	})

	return errors.Join(errs...)
}

// objectChange is an object before and after a patch.
type objectChange struct {
	base client.Object
	next client.Object
}

// plannedChanges returns the patches to Nodes and NodeStates that are due, by description.
func plannedChanges(in rolloutInput, d rollout.Decision) map[string]objectChange {
	changes := map[string]objectChange{}

	for name, grant := range d.Grants {
		next := in.states[name].DeepCopy()
		next.Spec.Grant = &grant
		changes["update grant of "+name] = objectChange{base: in.states[name], next: next}
	}

	for name, id := range d.Cordon {
		next := in.nodes[name].DeepCopy()
		next.Spec.Unschedulable = true
		metav1.SetMetaDataAnnotation(&next.ObjectMeta, v1alpha1.CordonAnnotation, strconv.FormatInt(id, 10))
		changes["cordon "+name] = objectChange{base: in.nodes[name], next: next}
	}

	for _, name := range d.Uncordon {
		next := in.nodes[name].DeepCopy()
		next.Spec.Unschedulable = false
		delete(next.Annotations, v1alpha1.CordonAnnotation)
		changes["uncordon "+name] = objectChange{base: in.nodes[name], next: next}
	}

	for _, n := range in.Nodes {
		if n.Starting && configured(n, in) {
			next := in.nodes[n.Name].DeepCopy()
			next.Spec.Taints = slices.DeleteFunc(next.Spec.Taints, rollout.IsStartupTaint)
			changes["remove startup taint of "+n.Name] = objectChange{base: in.nodes[n.Name], next: next}
		}
	}

	return changes
}

// configured reports whether a node has applied every NodeConfig that is enforced on it.
func configured(n *rollout.Node, in rolloutInput) bool {
	info := newNodeInfo(in.nodes[n.Name])
	state := &nodeState{owner: n.UID, results: n.State.Status.Configs}

	for _, nc := range in.Configs {
		enforced := !nc.Spec.Suspend && nc.Spec.Mode != v1alpha1.ModeAudit
		if !enforced || !rollout.Selector(&nc).Matches(n.Labels) {
			continue
		}

		status, ok := latestResult(&nc, n.Name, info, state)
		if !ok || status.ObservedGeneration != nc.Generation || status.Reason != v1alpha1.ReasonApplied {
			return false
		}

		result := nodeResult{NodeStatus: status, name: n.Name, node: info}
		if reason, _ := result.classify(status.TriggerDigest); reason != v1alpha1.ReasonApplied {
			return false
		}
	}

	return true
}

// SetupWithManager registers the reconciler with the manager.
func (r *RolloutReconciler) SetupWithManager(mgr ctrl.Manager) error {
	policy := handler.EnqueueRequestsFromMapFunc(func(context.Context, client.Object) []ctrl.Request {
		return []ctrl.Request{{NamespacedName: client.ObjectKey{Name: v1alpha1.RolloutPolicyName}}}
	})

	relevant := predicate.Funcs{UpdateFunc: func(e event.UpdateEvent) bool {
		before := rollout.NewNode(e.ObjectOld.(*corev1.Node))
		after := rollout.NewNode(e.ObjectNew.(*corev1.Node))
		return after.Starting || !reflect.DeepEqual(before, after)
	}}

	return ctrl.NewControllerManagedBy(mgr).
		For(&v1alpha1.RolloutPolicy{}).
		Watches(&corev1.Node{}, policy, builder.WithPredicates(relevant)).
		Watches(&v1alpha1.NodeConfig{}, policy).
		Watches(&v1alpha1.NodeState{}, policy, builder.WithPredicates(predicate.Funcs{DeleteFunc: r.recordDeletion})).
		WithOptions(controllerOptions(1)).
		Complete(r)
}
