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
	Forbidden bool // the user may not read it
	Running   bool
	Renewed   time.Time // zero if there is no Lease
}

// LeaseWatch detects whether a controller is running, by reading its leader election Lease repeatedly.
type LeaseWatch struct {
	renewTime time.Time // as last read, by the controller's clock
	lastRead  time.Time
	lastSign  time.Time // of life, by our clock
}

// Read looks for the Lease in the first of the namespaces that has one. Any tenant could create one in theirs.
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

// Evaluate returns the status that a Lease shows. It trusts the controller's timestamps only until it has seen the
// Lease change, because the two clocks may differ.
func (w *LeaseWatch) Evaluate(lease coordinationv1.LeaseSpec, now time.Time) LeaseStatus {
	if lease.RenewTime == nil {
		return LeaseStatus{}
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

	return LeaseStatus{Running: isHeld && now.Sub(w.lastSign) < duration, Renewed: renewed}
}
