package controller

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/client-go/kubernetes"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"
	"k8s.io/kubectl/pkg/drain"

	"github.com/tlspu/keel/api/document"
	"github.com/tlspu/keel/api/v1alpha1"
	"github.com/tlspu/keel/backends/kubernetes/rollout"
)

// evictionTimeout bounds one attempt to evict the pods of a node.
const evictionTimeout = 30 * time.Second

// drainer evicts pods in the background, so that a slow drain cannot delay the halt of a rollout. It makes one attempt
// for each call of sync and never retries by itself, so evictions stop when the controller stops.
type drainer struct {
	evictor

	mu     sync.Mutex
	drains map[int64]*nodeDrain // by slot ID
}

type nodeDrain struct {
	cancel    context.CancelFunc
	busy      bool
	attempted bool
	remaining error
}

// sync starts evicting the pods of each node in decision.Drain in the background, unless an earlier
// attempt is still running. It cancels the evictions on all other nodes.
func (d *drainer) sync(ctx context.Context, decision rollout.Decision, nodes map[string]*corev1.Node) {
	d.mu.Lock()
	defer d.mu.Unlock()

	previous := d.drains
	d.drains = map[int64]*nodeDrain{}
	for node, id := range decision.Drain {
		n := cmp.Or(previous[id], &nodeDrain{})
		delete(previous, id)
		d.drains[id] = n

		if n.busy {
			continue
		}

		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), evictionTimeout)
		n.busy = true
		n.cancel = cancel
		ready := newNodeInfo(nodes[node]).ready

		evictor := d.evictor
		evictor.isRepair = decision.Repairs(id)

		go func() {
			defer cancel()

			remaining := evictor.evictPods(ctx, node, ready)

			d.mu.Lock()
			defer d.mu.Unlock()

			n.busy = false
			n.attempted = true
			n.remaining = remaining
		}()
	}

	for _, n := range previous {
		n.cancel()
	}
}

// results returns the outcome of the last finished attempt to drain each node, which is nil if the
// node is drained. The key is the ID of the node update (the slot) that needs the drain.
func (d *drainer) results() map[int64]error {
	d.mu.Lock()
	defer d.mu.Unlock()

	results := map[int64]error{}
	for id, n := range d.drains {
		if n.attempted {
			results[id] = n.remaining
		}
	}

	return results
}

// +kubebuilder:rbac:groups="",resources=pods,verbs=list
// +kubebuilder:rbac:groups="",resources=pods/eviction,verbs=create
// +kubebuilder:rbac:groups=apps,resources=daemonsets,verbs=get

// evictor evicts the pods of a node.
type evictor struct {
	clientset kubernetes.Interface
	// ownNamespace is the namespace in which the controller runs.
	ownNamespace string
	isRepair     bool
}

// evictPods makes one attempt at the equivalent of kubectl drain --ignore-daemonsets --delete-emptydir-data. It returns
// nil if the node is drained, and otherwise an error that names a remaining pod.
//
// If any pod cannot be evicted, evictPods evicts none of the others. On a node that is not ready, it does not wait for
// terminating pods: they need a working kubelet to finish, and the update may be what repairs the kubelet.
func (e evictor) evictPods(ctx context.Context, node string, ready bool) error {
	helper := drain.Helper{
		Ctx:                 ctx,
		Client:              e.clientset,
		GracePeriodSeconds:  -1,
		IgnoreAllDaemonSets: true,
		DeleteEmptyDirData:  true,
		AdditionalFilters:   []drain.PodFilter{e.keepController, e.keepDamaged},
		Out:                 io.Discard,
		ErrOut:              io.Discard,
	}

	list, errs := helper.GetPodsForDeletion(node)
	if len(errs) > 0 {
		return shortError(errs[0].Error())
	}

	pods := list.Pods()
	running := slices.DeleteFunc(slices.Clone(pods), func(pod corev1.Pod) bool {
		return pod.DeletionTimestamp != nil
	})

	if err := evictAllOrNone(helper, running); err != nil {
		return err
	}

	if len(pods) == 0 || !ready {
		return nil
	}

	return fmt.Errorf("pod %s/%s is terminating", pods[0].Namespace, pods[0].Name)
}

// evictAllOrNone evicts the pods if a dry run shows that each of them can be evicted. Otherwise it returns the error of
// the first pod that cannot be evicted.
func evictAllOrNone(helper drain.Helper, pods []corev1.Pod) error {
	evict := func(pod corev1.Pod, strategy cmdutil.DryRunStrategy) error {
		helper.DryRunStrategy = strategy

		err := helper.EvictPod(pod, policyv1.SchemeGroupVersion)
		if err != nil && !apierrors.IsNotFound(err) {
			return shortError("pod " + pod.Namespace + "/" + pod.Name + ": " + err.Error())
		}

		return nil
	}

	for _, pod := range pods {
		if refusal := evict(pod, cmdutil.DryRunServer); refusal != nil {
			// Try a real eviction of this one pod. Operators such as KubeVirt refuse an eviction and then move the pod
			// themselves, but they do not react to a dry run.
			_ = evict(pod, cmdutil.DryRunNone) // the next attempt shows the outcome

			return refusal
		}
	}

	for _, pod := range pods {
		if err := evict(pod, cmdutil.DryRunNone); err != nil {
			return err
		}
	}

	return nil
}

// keepController is a drain filter that skips the controller's own pods. If they were evicted and no other node could
// run them, nothing would uncordon the node. The filter checks the namespace and the ServiceAccount, because anyone can
// copy a label.
func (e evictor) keepController(pod corev1.Pod) drain.PodDeleteStatus {
	if pod.Namespace == e.ownNamespace && pod.Spec.ServiceAccountName == component {
		return drain.MakePodDeleteStatusSkip()
	}

	return drain.MakePodDeleteStatusOkay()
}

// keepDamaged is a drain filter that skips pods that are not Ready, if the drain is for an update that repairs the
// node. Such pods serve no traffic, and their PodDisruptionBudget would block the repair that they need.
func (e evictor) keepDamaged(pod corev1.Pod) drain.PodDeleteStatus {
	isNotReady := func(c corev1.PodCondition) bool {
		return c.Type == corev1.PodReady && c.Status == corev1.ConditionFalse
	}

	if e.isRepair && pod.DeletionTimestamp == nil && slices.ContainsFunc(pod.Status.Conditions, isNotReady) {
		return drain.MakePodDeleteStatusSkip()
	}

	return drain.MakePodDeleteStatusOkay()
}

// shortError returns an error whose message fits into a status. It removes kubectl's advice to use --force, which does
// not apply to Keel.
func shortError(message string) error {
	message = strings.Replace(message, " (use --force to override)", "", 1)
	return errors.New(document.Cut(message, v1alpha1.MaxMessage))
}
