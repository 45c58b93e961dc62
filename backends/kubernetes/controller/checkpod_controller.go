package controller

import (
	"context"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	ctrl "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/handler"

	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/kubernetes/checkpod"
	"github.com/tlspu/keel/backends/kubernetes/observation"
	"github.com/tlspu/keel/backends/kubernetes/rollout"
)

// eventInterval is how often the controller reads the Events of a check Pod that has not started yet.
const eventInterval = 3 * time.Second

// CheckPodReconciler runs check Pods, short-lived Pods that test whether a node can still run
// workloads. It creates the Pod that a node's agent requests, writes the result to the NodeState,
// and deletes the node's other check Pods. Its permissions are in
// deploy/kubernetes/controller/checks.yaml.
type CheckPodReconciler struct {
	client.Client
	APIReader client.Reader
	Observer  observation.Observer
	// Exec runs a command in a check Pod. See checkpod.Executor.Exec.
	Exec func(context.Context, *corev1.Pod) v1alpha1.Outcome
	// Namespace is the namespace in which the check Pods run.
	Namespace string
	// Agents lists the agents whose container image a check Pod may use, in order of preference.
	Agents []AgentPods
}

// Reconcile answers the check Pod request in a NodeState by setting spec.checkPod.
func (r *CheckPodReconciler) Reconcile(ctx context.Context, req ctrl.Request) (ctrl.Result, error) {
	state := new(v1alpha1.NodeState)
	if err := r.Get(ctx, req.NamespacedName, state); client.IgnoreNotFound(err) != nil {
		return ctrl.Result{}, err
	}

	var request v1alpha1.CheckPodRequest
	if rollout.RunsChecks(state) {
		request = state.Status.CheckPodRequest
	}

	pod, err := r.keepOnly(ctx, req.Name, checkpod.Name(req.Name, request))
	isAnswered := state.Spec.CheckPod != nil && state.Spec.CheckPod.RequestID == request.ID

	if err != nil || request.ID == 0 || isAnswered {
		return ctrl.Result{}, err
	}

	var result *v1alpha1.CheckPodResult

	if pod == nil {
		result, err = r.create(ctx, req.Name, request)
	} else {
		result, err = r.evaluate(ctx, pod, request)
	}

	if err != nil {
		return ctrl.Result{}, err
	}
	if result == nil {
		return ctrl.Result{RequeueAfter: eventInterval}, nil
	}

	result.RequestID = request.ID

	return ctrl.Result{}, setSpecField(ctx, r, state, "checkPod", result)
}

// keepOnly deletes all check Pods of a node except the one with the given name. It returns that Pod, or nil if the Pod
// does not exist.
func (r *CheckPodReconciler) keepOnly(ctx context.Context, node, name string) (kept *corev1.Pod, _ error) {
	var pods corev1.PodList
	if err := r.List(ctx, &pods, client.InNamespace(r.Namespace), client.UnsafeDisableDeepCopy); err != nil {
		return nil, err
	}

	for i := range pods.Items {
		switch pod := &pods.Items[i]; {
		case pod.Spec.NodeName != node:
		case pod.Name == name:
			kept = pod
		default:
			if err := r.Delete(ctx, pod.DeepCopy(), client.GracePeriodSeconds(0)); client.IgnoreNotFound(err) != nil {
				return nil, err
			}
		}
	}

	return kept, nil
}

// create creates the check Pod for a request. The result is nil if that succeeds. It is a checkpod.Untested result if
// there is no image to use, and a checkpod.Refused result if the API server refuses the Pod.
func (r *CheckPodReconciler) create(ctx context.Context, node string, request v1alpha1.CheckPodRequest) (*v1alpha1.CheckPodResult, error) {
	image, err := r.imageOn(ctx, node)
	if err != nil {
		return nil, err
	}
	if image == "" {
		return checkpod.Untested("the node has no agent Pod, whose image the check Pod needs"), nil
	}

	err = client.IgnoreAlreadyExists(r.Create(ctx, checkpod.New(r.Namespace, node, image, request)))
	if isRefusal(err) {
		return checkpod.Refused(err.Error()), nil
	}

	return nil, err
}

// isRefusal reports whether err means that the API server refused to admit an object. An admission webhook may use any
// status code, so every error response is a refusal unless it says that the server is busy.
func isRefusal(err error) bool {
	_, hasAnswered := err.(apierrors.APIStatus) // the client does not wrap API errors
	isBusy := apierrors.IsTooManyRequests(err) || apierrors.IsServiceUnavailable(err)

	return hasAnswered && !isBusy
}

// imageOn returns the container image of an agent Pod on the node, or "" if there is no such Pod. That image is already
// on the node, so the check Pod can start without a registry.
func (r *CheckPodReconciler) imageOn(ctx context.Context, node string) (string, error) {
	for _, agents := range r.Agents {
		pods, err := agents.list(ctx, r)
		if err != nil {
			return "", err
		}

		for i := range pods {
			if spec := &pods[i].Spec; spec.NodeName == node && len(spec.Containers) > 0 {
				return spec.Containers[0].Image, nil
			}
		}
	}

	return "", nil
}

// evaluate returns the result of a check Pod, or nil if there is none yet. If the Pod has started successfully,
// evaluate also tests its ports and, on request, kubectl exec.
func (r *CheckPodReconciler) evaluate(ctx context.Context, pod *corev1.Pod, request v1alpha1.CheckPodRequest) (*v1alpha1.CheckPodResult, error) {
	var events corev1.EventList

	now := r.Observer.Now()
	if pod.Status.Phase == corev1.PodPending && now.Sub(pod.CreationTimestamp.Time) >= eventInterval {
		ofPod := client.MatchingFields{"involvedObject.uid": string(pod.UID)}
		// An error is ignored. Without the Events, a Pod that cannot start still fails by its timeout.
		_ = r.APIReader.List(ctx, &events, client.InNamespace(r.Namespace), ofPod)
	}

	result := checkpod.Result(pod, events.Items, now)
	if result == nil {
		return nil, nil
	}

	policies, err := r.Observer.PoliciesOf(ctx, pod)
	result.Policies = fmt.Sprint(policies, checkpod.Injected(pod))

	switch {
	case result.Start == v1alpha1.OutcomePassed:
		result.Connections = r.Observer.ConnectTo(ctx, pod, request.Ports)

		if request.Exec {
			result.Exec = r.Exec(ctx, pod)
		}
	case result.Start == v1alpha1.OutcomeFailed && request.Sensitive:
		result.Message = "the check Pod did not run"
	}

	return result, err
}

// SetupWithManager registers the reconciler with the manager.
func (r *CheckPodReconciler) SetupWithManager(mgr ctrl.Manager) error {
	nodeOfPod := handler.EnqueueRequestsFromMapFunc(func(_ context.Context, pod client.Object) []ctrl.Request {
		if pod.GetNamespace() != r.Namespace {
			return nil
		}

		return []ctrl.Request{{NamespacedName: client.ObjectKey{Name: pod.(*corev1.Pod).Spec.NodeName}}}
	})

	return ctrl.NewControllerManagedBy(mgr).
		Named("checkpod").
		For(&v1alpha1.NodeState{}).
		Watches(&corev1.Pod{}, nodeOfPod).
		WithOptions(controllerOptions(observationWorkers)).
		Complete(r)
}
