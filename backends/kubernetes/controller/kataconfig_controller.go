package controller

import (
	"context"
	"fmt"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/tools/events"
	ctrl "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/controller/controllerutil"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/kubernetes/rollout"
)

// kataFinalizer delays the deletion of a KataConfig until the agents have removed its file from the Nodes.
const kataFinalizer = "keel.tlspu.io/kata-config"

// KataConfigReconciler validates the ConfigMap or Secret that a KataConfig names, and reports how many Nodes have
// received its content. It publishes the SourceReady condition, on which NodeReconciler bases its decisions.
type KataConfigReconciler struct {
	client.Client
	Timing
	APIReader  client.Reader
	Recorder   events.EventRecorder
	NodesGauge *prometheus.GaugeVec
	Agents     AgentPods

	timers map[string]*kataTimers // by KataConfig name; needs no lock, because there is a single worker
}

// kataTimers holds the timers that the reconciler keeps in memory for one KataConfig.
type kataTimers struct {
	uid      types.UID
	throttle statusThrottle
	progress progressTracker
	// teardownStart is when this process first saw the deletion. The teardown timeout runs from here, because the time
	// since the deletion timestamp may include a period in which no controller was running to release the Nodes.
	teardownStart time.Time
}

// +kubebuilder:rbac:groups=keel.tlspu.io,resources=kataconfigs,verbs=list;watch;patch
// +kubebuilder:rbac:groups=keel.tlspu.io,resources=kataconfigs/status,verbs=patch
// +kubebuilder:rbac:groups=events.k8s.io,namespace=default,resources=events,verbs=create;patch

// Reconcile updates the finalizer and the status of a KataConfig.
func (r *KataConfigReconciler) Reconcile(ctx context.Context, req ctrl.Request) (ctrl.Result, error) {
	kc := &v1alpha1.KataConfig{}
	if err := r.Get(ctx, req.NamespacedName, kc); err != nil {
		if apierrors.IsNotFound(err) {
			delete(r.timers, req.Name)
			r.NodesGauge.DeletePartialMatch(prometheus.Labels{"kataconfig": req.Name})
		}

		return ctrl.Result{}, client.IgnoreNotFound(err)
	}

	timers := r.timersFor(kc)
	if delay := timers.throttle.remaining(kc, r.Now()); delay > 0 {
		return ctrl.Result{RequeueAfter: delay}, nil
	}

	nodes, err := r.Agents.listNodes(ctx, r.Client)
	if err != nil {
		return ctrl.Result{}, err
	}

	if kc.DeletionTimestamp.IsZero() {
		err = r.reconcileNormal(ctx, kc, nodes, timers)
	} else {
		err = r.reconcileDelete(ctx, kc, nodes, timers)
	}

	if err != nil {
		return requeueOnConflict(err)
	}

	timers.throttle = newStatusThrottle(kc, len(nodes), r.Now())
	return ctrl.Result{RequeueAfter: r.PollInterval}, nil
}

func (r *KataConfigReconciler) reconcileNormal(
	ctx context.Context,
	kc *v1alpha1.KataConfig,
	nodes map[string]*nodeInfo,
	timers *kataTimers,
) error {
	base := kc.DeepCopy()
	if controllerutil.AddFinalizer(kc, kataFinalizer) {
		if err := r.Patch(ctx, kc, lockedMergeFrom(base)); err != nil {
			return fmt.Errorf("add finalizer: %w", err)
		}
	}

	claims, err := listKataClaims(ctx, r.Client)
	if err != nil {
		return err
	}

	var source sourceStatus

	err = kc.Validate().Err()
	if err != nil {
		source = sourceStatus{reason: reasonInvalidReference, message: err.Error()}
	} else {
		source = resolveSource(ctx, r.APIReader, kc.Ref())
	}

	base = kc.DeepCopy()
	kc.Status.ContentHash = source.hash
	sourceReady := newKataCondition(kc, v1alpha1.SourceReadyCondition, source.reason, source.message)
	meta.SetStatusCondition(&kc.Status.Conditions, sourceReady)

	timers.progress.prune(nodes)

	timedOut := func(n *nodeInfo) bool {
		return timers.progress.idleTime(n, source.hash, r.Now()) > r.AgentTimeout
	}

	policy, err := cachedPolicy(ctx, r.Client)
	if err != nil {
		return err
	}

	delivery := summarizeDelivery(newKataClaim(kc), claims, nodes, timedOut)

	return r.patchStatus(ctx, kc, base, delivery.during(rollout.Progress(policy, kc.RolloutSubject())))
}

// reconcileDelete removes the finalizer of a deleted KataConfig once its containerd drop-in is gone from all Nodes, or
// once the wait for that has timed out. Until then, it reports the remaining Nodes in the status.
func (r *KataConfigReconciler) reconcileDelete(
	ctx context.Context,
	kc *v1alpha1.KataConfig,
	nodes map[string]*nodeInfo,
	timers *kataTimers,
) error {
	if !controllerutil.ContainsFinalizer(kc, kataFinalizer) {
		return nil
	}
	if timers.teardownStart.IsZero() {
		timers.teardownStart = r.Now()
	}

	remaining := awaitingTeardown(kc, nodes)
	// Confirm this without the cache, which may not yet show a Node that was assigned a moment ago.
	if len(remaining) == 0 {
		live, err := fetchNodes(ctx, r.APIReader)
		if err != nil {
			return err
		}

		remaining = awaitingTeardown(kc, live)
	}

	base := kc.DeepCopy()
	count := int32(len(remaining))

	if count > 0 && r.Now().Sub(timers.teardownStart) < r.AgentTimeout {
		message := fmt.Sprintf("waiting up to %s for the file to be removed from %s",
			r.AgentTimeout, describeNodes(remaining))
		return r.patchStatus(ctx, kc, base, kataSummary{
			counts:  v1alpha1.NodeCounts{Matched: count, Pending: count},
			reason:  reasonPending,
			message: message,
		})
	}

	controllerutil.RemoveFinalizer(kc, kataFinalizer)

	if err := r.Patch(ctx, kc, lockedMergeFrom(base)); err != nil {
		return fmt.Errorf("remove finalizer: %w", err)
	}

	if len(remaining) > 0 {
		message := fmt.Sprintf("teardown timed out after %s on %s; the agent will remove the file when it runs again",
			r.AgentTimeout, describeNodes(remaining))
		recordEvent(r.Recorder, kc, "TearDown", reasonTearDownIncomplete, message)
	}

	return nil
}

// patchStatus writes a summary to the KataConfig's status and to the metrics. It also emits an Event if the reason has
// changed.
func (r *KataConfigReconciler) patchStatus(ctx context.Context, kc, base *v1alpha1.KataConfig, s kataSummary) error {
	kc.Status.ObservedGeneration = kc.Generation
	kc.Status.Counts = &s.counts
	ready := newKataCondition(kc, v1alpha1.KataConfigReady, s.reason, s.message)
	meta.SetStatusCondition(&kc.Status.Conditions, ready)
	setReadiness(&kc.Status.Conditions, ready, s.stalled())

	counts := map[string]int32{
		"ready":   s.counts.Ready,
		"failed":  s.counts.Failed,
		"pending": s.counts.Pending,
	}
	for state, count := range counts {
		r.NodesGauge.WithLabelValues(kc.Name, state).Set(float64(count))
	}

	if equality.Semantic.DeepEqual(base.Status, kc.Status) {
		return nil
	}

	if err := r.Status().Patch(ctx, kc, lockedMergeFrom(base)); err != nil {
		return fmt.Errorf("patch status: %w", err)
	}

	before := meta.FindStatusCondition(base.Status.Conditions, v1alpha1.ReadyCondition)
	if before == nil || before.Reason != s.reason {
		recordEvent(r.Recorder, kc, "Deliver", s.reason, s.message)
	}

	return nil
}

// newKataCondition returns a condition for kc. The reason determines whether its status is True, False or Unknown.
func newKataCondition(kc *v1alpha1.KataConfig, conditionType, reason, message string) metav1.Condition {
	c := metav1.Condition{
		Type:               conditionType,
		Status:             metav1.ConditionFalse,
		ObservedGeneration: kc.Generation,
		Reason:             reason,
		Message:            message,
	}

	switch reason {
	case reasonReady, reasonNoNodes:
		c.Status = metav1.ConditionTrue
	case reasonSourceUnknown:
		c.Status = metav1.ConditionUnknown
	}

	return c
}

func (r *KataConfigReconciler) timersFor(kc *v1alpha1.KataConfig) *kataTimers {
	if r.timers == nil {
		r.timers = map[string]*kataTimers{}
	}

	if t := r.timers[kc.Name]; t == nil || t.uid != kc.UID {
		r.timers[kc.Name] = &kataTimers{uid: kc.UID, progress: progressTracker{}}
	}

	return r.timers[kc.Name]
}

// SetupWithManager registers the reconciler with the manager.
func (r *KataConfigReconciler) SetupWithManager(mgr ctrl.Manager) error {
	all := enqueueAll(r.Client, &v1alpha1.KataConfigList{})

	return r.Agents.watch(ctrl.NewControllerManagedBy(mgr), all).
		For(&v1alpha1.KataConfig{}).
		Watches(&corev1.Node{}, all, nodeChanged()).
		Watches(&v1alpha1.RolloutPolicy{}, all).
		WithOptions(controllerOptions(1)).
		Complete(r)
}
