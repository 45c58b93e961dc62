package controller

import (
	"context"
	"reflect"

	corev1 "k8s.io/api/core/v1"
	ctrl "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/builder"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/event"
	"sigs.k8s.io/controller-runtime/pkg/predicate"

	"github.com/tlspu/keel/api/v1alpha1"
)

// NodeReconciler delivers KataConfigs to Nodes. It sets the label that schedules the kata
// agent and the annotation that tells the agent what to write.
type NodeReconciler struct {
	client.Client
	APIReader client.Reader
}

// An admission policy restricts these patches to the kata label and annotations.
// +kubebuilder:rbac:groups="",resources=nodes,verbs=get;list;watch;patch

// Reconcile assigns a Node to the oldest KataConfig that selects it, or has the Node's containerd drop-in removed if
// none does.
func (r *NodeReconciler) Reconcile(ctx context.Context, req ctrl.Request) (ctrl.Result, error) {
	var node corev1.Node
	if err := r.Get(ctx, req.NamespacedName, &node); err != nil {
		return ctrl.Result{}, client.IgnoreNotFound(err)
	}

	n := newNodeInfo(&node)

	claims, err := listKataClaims(ctx, r.Client)
	if err != nil {
		return ctrl.Result{}, err
	}

	desired := desiredAssignment(n, claims.oldest(n), kataScope())

	// Changing a reference restarts k0s, so confirm the decision without the cache. The optimistic lock on the Node
	// does not protect against outdated KataConfigs.
	if desired.ref != n.ref || desired.rollout != n.rollout {
		claims, err = listKataClaims(ctx, r.APIReader)
		if err != nil {
			return ctrl.Result{}, err
		}

		desired = desiredAssignment(n, claims.oldest(n), kataScope())
	}

	return requeueOnConflict(patchAssignment(ctx, r.Client, n, desired))
}

// SetupWithManager registers the reconciler with the manager.
func (r *NodeReconciler) SetupWithManager(mgr ctrl.Manager) error {
	const workers = 4

	claimChanged := predicate.Funcs{UpdateFunc: func(e event.UpdateEvent) bool {
		before := e.ObjectOld.(*v1alpha1.KataConfig)
		after := e.ObjectNew.(*v1alpha1.KataConfig)

		return before.UID != after.UID ||
			before.Generation != after.Generation ||
			!reflect.DeepEqual(newKataClaim(before).claim, newKataClaim(after).claim)
	}}

	return ctrl.NewControllerManagedBy(mgr).
		For(&corev1.Node{}, nodeChanged()).
		Watches(&v1alpha1.KataConfig{}, enqueueAll(r.Client, &corev1.NodeList{}), builder.WithPredicates(claimChanged)).
		WithOptions(controllerOptions(workers)).
		Complete(r)
}
