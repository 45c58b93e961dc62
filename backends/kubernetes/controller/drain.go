package controller

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"
	"time"

	policyv1 "k8s.io/api/policy/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/client-go/kubernetes"
	"k8s.io/kubectl/pkg/drain"

	"github.com/tlspu/keel/api/document"
	"github.com/tlspu/keel/api/v1alpha1"
)

// evictionTimeout bounds one attempt to evict the pods of a node.
const evictionTimeout = 30 * time.Second

// drainer evicts pods in the background, so that a slow drain cannot delay the halt of a
// rollout. It repeats an attempt only when asked again, so evictions stop with the controller.
type drainer struct {
	mu     sync.Mutex
	drains map[int64]*nodeDrain // by grant ID
}

type nodeDrain struct {
	cancel    context.CancelFunc
	busy      bool
	attempted bool
	remaining error
}

// sync starts an attempt for each wanted drain that is idle, and abandons all others.
func (d *drainer) sync(ctx context.Context, clientset kubernetes.Interface, wanted map[string]int64) {
	d.mu.Lock()
	defer d.mu.Unlock()

	previous := d.drains
	d.drains = map[int64]*nodeDrain{}
	for node, id := range wanted {
		n := cmp.Or(previous[id], &nodeDrain{})
		delete(previous, id)
		d.drains[id] = n

		if n.busy {
			continue
		}

		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), evictionTimeout)
		n.busy = true
		n.cancel = cancel

		go func() {
			defer cancel()

			remaining := evictPods(ctx, clientset, node)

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

// evictPods makes one attempt at kubectl drain --ignore-daemonsets --delete-emptydir-data.
// It returns nil if the node is empty, and otherwise names a pod that remains.
//
// The controller's own pods stay. If no other node can run them, nothing would lift the cordon.
func evictPods(ctx context.Context, clientset kubernetes.Interface, node string) error {
	helper := drain.Helper{
		Ctx:                 ctx,
		Client:              clientset,
		GracePeriodSeconds:  -1,
		IgnoreAllDaemonSets: true,
		DeleteEmptyDirData:  true,
		PodSelector:         "app.kubernetes.io/name!=" + component,
		Out:                 io.Discard,
		ErrOut:              io.Discard,
	}

	list, errs := helper.GetPodsForDeletion(node)
	if len(errs) > 0 {
		return shortError(errs[0].Error())
	}

	var refused, terminating error
	for _, pod := range list.Pods() {
		name := pod.Namespace + "/" + pod.Name
		terminating = cmp.Or(terminating, fmt.Errorf("pod %s is terminating", name))

		if pod.DeletionTimestamp != nil {
			continue
		}

		err := helper.EvictPod(pod, policyv1.SchemeGroupVersion)
		if err != nil && !apierrors.IsNotFound(err) {
			refused = cmp.Or(refused, shortError("pod "+name+": "+err.Error()))
		}
	}

	return cmp.Or(refused, terminating)
}

// shortError fits a message into a status, without kubectl's advice on its own flags.
func shortError(message string) error {
	message = strings.Replace(message, " (use --force to override)", "", 1)
	return errors.New(document.Cut(message, v1alpha1.MaxMessage))
}
