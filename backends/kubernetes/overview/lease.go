package overview

import (
	"context"
	"slices"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/utils/ptr"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/tlspu/keel/backends/kubernetes/controller"
)

// controllerState is what the controller's Lease shows.
type controllerState struct {
	forbidden bool // the user may not read it
	running   bool
	renewed   time.Time // zero if there is no Lease
}

// leaseWatch judges the controller's Lease over successive reads.
type leaseWatch struct {
	renewTime time.Time // as last read, by the controller's clock
	lastRead  time.Time
	lastSign  time.Time // of life, by our clock
}

// read looks for the Lease where the agents are, and where the manifests put it. Any tenant could
// create one in another namespace.
func (w *leaseWatch) read(ctx context.Context, c client.Reader, agents agents, now time.Time) (controllerState, error) {
	var state controllerState

	for _, namespace := range slices.Compact([]string{agents.namespace, defaultNamespace}) {
		var lease coordinationv1.Lease

		switch err := c.Get(ctx, client.ObjectKey{Namespace: namespace, Name: controller.LeaseName}, &lease); {
		case err == nil:
			return w.judge(lease.Spec, now), nil
		case apierrors.IsForbidden(err):
			state.forbidden = true
		case !apierrors.IsNotFound(err):
			return state, err
		}
	}

	return state, nil
}

// judge trusts the controller's clock only until it has seen the Lease change, because ours may differ.
func (w *leaseWatch) judge(lease coordinationv1.LeaseSpec, now time.Time) controllerState {
	if lease.RenewTime == nil {
		return controllerState{}
	}

	renewed := lease.RenewTime.Time
	duration := time.Duration(ptr.Deref(lease.LeaseDurationSeconds, 0)) * time.Second

	if !renewed.Equal(w.renewTime) {
		w.lastSign = now

		// Nothing is read while no browser watches, so the change may be old.
		wasWatching := now.Sub(w.lastRead) < duration
		if !wasWatching && renewed.Before(now) {
			w.lastSign = renewed
		}
	}

	w.renewTime = renewed
	w.lastRead = now.Round(0) // the monotonic clock stands still while a laptop is suspended

	isHeld := ptr.Deref(lease.HolderIdentity, "") != ""

	return controllerState{running: isHeld && now.Sub(w.lastSign) < duration, renewed: renewed}
}
