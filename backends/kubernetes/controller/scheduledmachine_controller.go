package controller

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/tools/events"
	ctrl "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/builder"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/event"
	"sigs.k8s.io/controller-runtime/pkg/handler"
	"sigs.k8s.io/controller-runtime/pkg/manager"
	"sigs.k8s.io/controller-runtime/pkg/predicate"

	"github.com/tlspu/keel/api/kata"
	"github.com/tlspu/keel/core/wait"
)

// ScheduledMachineReconciler delivers spec.kata of 5-Spot's ScheduledMachines to Nodes in workload clusters. Several
// machines can compete for one Node, so each request covers a whole cluster. The request's namespace is the namespace
// of the machines, and its name is their spec.clusterName.
//
// Results are reported as Events, because 5-Spot overwrites the entire status.
type ScheduledMachineReconciler struct {
	Timing
	APIReader client.Reader
	Recorder  events.EventRecorder

	clusters sync.Map // client.ObjectKey to *workloadCluster
}

// Access to kubeconfig Secrets and Events is granted per namespace, by binding the ClusterRole
// keel-controlplane-machines.
// +kubebuilder:rbac:groups="5spot.finos.org",resources=scheduledmachines,verbs=list;watch

// Reconcile updates the Nodes of one workload cluster.
func (r *ScheduledMachineReconciler) Reconcile(ctx context.Context, req ctrl.Request) (ctrl.Result, error) {
	machines, err := r.listMachines(ctx, req.NamespacedName)
	if err != nil {
		return ctrl.Result{}, err
	}

	value, _ := r.clusters.LoadOrStore(req.NamespacedName, &workloadCluster{
		key:        req.NamespacedName,
		progress:   progressTracker{},
		lastEvents: map[types.UID]machineEvent{},
	})

	cluster := value.(*workloadCluster)
	if len(machines) > 0 {
		cluster.secrets = kubeconfigSecrets(req.Name, machines)
	}

	machines = slices.DeleteFunc(machines, func(m *scheduledMachine) bool { return m.claim == nil })
	if len(machines) > 0 {
		cluster.lastClaimed = r.Now()
	} else if r.Now().Sub(cluster.lastClaimed) > r.AgentTimeout { // no teardown is in progress
		r.clusters.Delete(req.NamespacedName)
		return ctrl.Result{}, nil
	}

	maps.DeleteFunc(cluster.lastEvents, func(uid types.UID, _ machineEvent) bool {
		return !slices.ContainsFunc(machines, func(m *scheduledMachine) bool {
			return m.object.GetUID() == uid
		})
	})

	unreachable := func(action string, err error) (ctrl.Result, error) {
		for _, m := range machines {
			r.recordChange(cluster, m, machineEvent{action, reasonClusterUnreachable}, err.Error())
		}
		return ctrl.Result{}, err
	}

	if err := cluster.connect(ctx, r.APIReader); err != nil {
		return unreachable("LoadKubeconfig", err)
	}

	nodes, err := fetchNodes(ctx, cluster.client)
	if err != nil {
		return unreachable("ListNodes", err)
	}

	return r.deliver(ctx, cluster, machines, nodes)
}

// listMachines returns a cluster's machines, oldest first. It bypasses the cache, because the containerd drop-in is
// removed from the Node of any machine that is missing from the list.
func (r *ScheduledMachineReconciler) listMachines(
	ctx context.Context,
	cluster client.ObjectKey,
) ([]*scheduledMachine, error) {
	var list unstructured.UnstructuredList
	list.SetGroupVersionKind(machineGVK())

	if err := r.APIReader.List(ctx, &list, client.InNamespace(cluster.Namespace)); err != nil {
		return nil, fmt.Errorf("list ScheduledMachines: %w", err)
	}

	var machines []*scheduledMachine
	for i := range list.Items {
		if m := newScheduledMachine(&list.Items[i]); m.cluster() == cluster {
			machines = append(machines, m)
		}
	}

	slices.SortFunc(machines, func(a, b *scheduledMachine) int { return compareAge(a.object, b.object) })
	return machines, nil
}

func (r *ScheduledMachineReconciler) deliver(
	ctx context.Context,
	cluster *workloadCluster,
	machines []*scheduledMachine,
	nodes map[string]*nodeInfo,
) (ctrl.Result, error) {
	cluster.progress.prune(nodes)
	sources := map[kata.Ref]sourceStatus{}
	for _, m := range machines {
		if c := m.claim; !c.paused {
			if _, resolved := sources[c.ref]; !resolved {
				sources[c.ref] = resolveSource(ctx, cluster.client, c.ref)
			}

			c.source = sources[c.ref]
		}

		reason, message := r.machineState(cluster, m, machines, nodes[m.Status.NodeRef.Name])
		r.recordChange(cluster, m, machineEvent{"Deliver", reason}, message)
	}

	result := ctrl.Result{RequeueAfter: r.PollInterval}
	var errs []error
	for _, n := range nodes {
		desired := desiredAssignment(n, oldestMachineClaim(machines, n), machineScope(cluster.key))

		err := patchAssignment(ctx, cluster.client, n, desired)
		if apierrors.IsConflict(err) {
			result.RequeueAfter = retryInterval
		} else if client.IgnoreNotFound(err) != nil {
			errs = append(errs, err)
		}
	}

	if len(errs) > 0 {
		return ctrl.Result{}, fmt.Errorf("%w (%d Nodes failed)", errs[0], len(errs))
	}

	return result, nil
}

// machineState returns the reason and message that describe the delivery of the drop-in to a machine's Node. The Node
// is nil if it does not exist.
func (r *ScheduledMachineReconciler) machineState(
	cluster *workloadCluster,
	m *scheduledMachine,
	all []*scheduledMachine,
	n *nodeInfo,
) (reason, message string) {
	c := m.claim
	if c.source.reason != "" && !c.source.available() {
		return c.source.reason, c.source.message
	}
	if c.paused || !m.hasNode(n) {
		return reasonPending, ""
	}

	oldest := oldestMachineClaim(all, n)
	timedOut := oldest == c && cluster.progress.idleTime(n, c.source.hash, r.Now()) > r.AgentTimeout
	reason, message = deliveryState(n, c, oldest, timedOut)

	return reason, "node " + n.name + ": " + cmp.Or(message, "content delivered")
}

// recordChange emits an Event when a machine's state changes. A newly elected controller emits no Events for machines
// that are already ready.
func (r *ScheduledMachineReconciler) recordChange(
	cluster *workloadCluster,
	m *scheduledMachine,
	e machineEvent,
	message string,
) {
	before, seen := cluster.lastEvents[m.object.GetUID()]
	cluster.lastEvents[m.object.GetUID()] = e

	readyAtStart := !seen && e.reason == reasonReady
	if e != before && e.reason != reasonPending && !readyAtStart {
		recordEvent(r.Recorder, m.object, e.action, e.reason, message)
	}
}

// SetupWithManager registers the reconciler once the ScheduledMachine CRD exists. 5-Spot is
// optional and may be installed later.
func (r *ScheduledMachineReconciler) SetupWithManager(mgr ctrl.Manager) error {
	// Each unreachable cluster can block one worker until its request times out, so use many workers.
	const workers = 128
	watched := &unstructured.Unstructured{}
	watched.SetGroupVersionKind(machineGVK())

	crdInstalled := func() (bool, error) {
		_, err := mgr.GetRESTMapper().RESTMapping(machineGVK().GroupKind(), machineGVK().Version)
		if err != nil && !meta.IsNoMatchError(err) {
			mgr.GetLogger().Error(err, "failed to discover the ScheduledMachine API")
		}

		return err == nil, nil
	}

	return mgr.Add(manager.RunnableFunc(func(ctx context.Context) error {
		_ = wait.Poll{Interval: r.PollInterval}.Until(ctx, crdInstalled) // fails only if ctx is done

		if ctx.Err() != nil {
			return nil
		}

		return ctrl.NewControllerManagedBy(mgr).
			Named("scheduledmachine").
			Watches(watched, handler.EnqueueRequestsFromMapFunc(machineToCluster), machineChanged()).
			WithOptions(controllerOptions(workers)).
			Complete(r)
	}))
}

func machineToCluster(_ context.Context, obj client.Object) []ctrl.Request {
	if cluster := newScheduledMachine(obj.(*unstructured.Unstructured)).cluster(); cluster.Name != "" {
		return []ctrl.Request{{NamespacedName: cluster}}
	}
	return nil
}

// machineChanged filters out 5-Spot's periodic updates to status fields that Keel ignores.
func machineChanged() builder.Predicates {
	return builder.WithPredicates(predicate.Funcs{UpdateFunc: func(e event.UpdateEvent) bool {
		before := e.ObjectOld.(*unstructured.Unstructured)
		after := e.ObjectNew.(*unstructured.Unstructured)

		return before.GetUID() != after.GetUID() ||
			before.GetGeneration() != after.GetGeneration() ||
			newScheduledMachine(before).Status != newScheduledMachine(after).Status
	}})
}
