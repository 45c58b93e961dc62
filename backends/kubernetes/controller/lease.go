package controller

import (
	"context"
	"slices"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/utils/ptr"
	"sigs.k8s.io/controller-runtime/pkg/client"
)

// LeaseStatus says whether a controller is running, according to its leader election Lease.
type LeaseStatus struct {
	Forbidden bool // the user may not read the Lease
	Running   bool
	Renewed   time.Time // the last renewal; zero if there is no Lease
}

// LeaseWatch detects whether a controller is running, by reading its leader election Lease repeatedly.
type LeaseWatch struct {
	renewTime time.Time // the Lease's renewTime at the last read, by the controller's clock
	lastRead  time.Time
	lastSign  time.Time // the controller's last sign of life, by the local clock
}

// Read returns the status of the controller's Lease in the first of the namespaces that contains one. List the trusted
// namespaces first, because any tenant could create a Lease with that name in their own namespace.
func (w *LeaseWatch) Read(ctx context.Context, c client.Reader, now time.Time, namespaces ...string) (LeaseStatus, error) {
	var state LeaseStatus

	for _, namespace := range slices.Compact(namespaces) {
		var lease coordinationv1.Lease

		switch err := c.Get(ctx, client.ObjectKey{Namespace: namespace, Name: LeaseName}, &lease); {
		case err == nil:
			return w.Evaluate(lease.Spec, now), nil
		case apierrors.IsForbidden(err):
			state.Forbidden = true
		case !apierrors.IsNotFound(err):
			return state, err
		}
	}

	return state, nil
}

// Evaluate returns the status that a Lease indicates at the given local time. The controller's clock may differ from
// the local clock, so Evaluate relies on the Lease's timestamp only until it has seen the Lease change. From then on,
// it measures the time since the last change that it saw.
func (w *LeaseWatch) Evaluate(lease coordinationv1.LeaseSpec, now time.Time) LeaseStatus {
	if lease.RenewTime == nil {
		return LeaseStatus{}
	}

	renewed := lease.RenewTime.Time
	duration := time.Duration(ptr.Deref(lease.LeaseDurationSeconds, 0)) * time.Second

	if !renewed.Equal(w.renewTime) {
		w.lastSign = now

		// keel ui reads nothing while no browser is connected. After such a gap, the change may have happened long ago.
		wasWatching := now.Sub(w.lastRead) < duration
		if !wasWatching && renewed.Before(now) {
			w.lastSign = renewed
		}
	}

	w.renewTime = renewed
	// Round(0) drops the monotonic clock reading, because that clock stops while a laptop is suspended.
	w.lastRead = now.Round(0)

	isHeld := ptr.Deref(lease.HolderIdentity, "") != ""

	return LeaseStatus{Running: isHeld && now.Sub(w.lastSign) < duration, Renewed: renewed}
}
