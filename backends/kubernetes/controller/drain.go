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

// drainer evicts pods in the background, so that a slow drain cannot delay the halt of a
// rollout. It repeats an attempt only when asked again, so evictions stop with the controller.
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

// sync starts an attempt for each wanted drain that is idle, and abandons all others.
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

// results returns the value for rollout.Cluster.Drains.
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

// evictor empties nodes.
type evictor struct {
	clientset kubernetes.Interface
	// ownNamespace is where the controller runs.
	ownNamespace string
	isRepair     bool
}

// evictPods makes one attempt at kubectl drain --ignore-daemonsets --delete-emptydir-data.
// It returns nil if the node is empty, and otherwise names a pod that remains.
//
// It evicts nothing as long as one pod would have to stay. On a node that is not ready, it does
// not wait for terminating pods: only the update may bring back the kubelet that ends them.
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

// evictAllOrNone evicts pods unless a dry run finds one that would have to stay.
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
			// Operators such as KubeVirt refuse an eviction and then move the pod, but not after a dry run.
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

// keepController skips the controller's own pods. If no other node can run them, nothing would lift
// the cordon. Anyone can copy a label, but not the namespace and the ServiceAccount.
func (e evictor) keepController(pod corev1.Pod) drain.PodDeleteStatus {
	if pod.Namespace == e.ownNamespace && pod.Spec.ServiceAccountName == component {
		return drain.MakePodDeleteStatusSkip()
	}

	return drain.MakePodDeleteStatusOkay()
}

// keepDamaged lets a repair skip the pods that are not Ready. They serve nobody, and their disruption budget would
// wait for the repair.
func (e evictor) keepDamaged(pod corev1.Pod) drain.PodDeleteStatus {
	isNotReady := func(c corev1.PodCondition) bool {
		return c.Type == corev1.PodReady && c.Status == corev1.ConditionFalse
	}

	if e.isRepair && pod.DeletionTimestamp == nil && slices.ContainsFunc(pod.Status.Conditions, isNotReady) {
		return drain.MakePodDeleteStatusSkip()
	}

	return drain.MakePodDeleteStatusOkay()
}

// shortError fits a message into a status, without kubectl's advice on its own flags.
func shortError(message string) error {
	message = strings.Replace(message, " (use --force to override)", "", 1)
	return errors.New(document.Cut(message, v1alpha1.MaxMessage))
}
