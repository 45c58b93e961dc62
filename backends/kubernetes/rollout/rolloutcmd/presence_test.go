package rolloutcmd

import (
	"context"
	"testing"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"
)

// leasedCluster has a controller that has renewed its Lease once.
type leasedCluster struct {
	client.Client
	renewed metav1.MicroTime
}

func (c leasedCluster) Get(_ context.Context, _ client.ObjectKey, into client.Object, _ ...client.GetOption) error {
	into.(*coordinationv1.Lease).Spec = coordinationv1.LeaseSpec{
		HolderIdentity:       new("a"),
		RenewTime:            &c.renewed,
		LeaseDurationSeconds: new(int32(15)),
	}

	return nil
}

func TestMissingController_isNoWarningDuringAnElection(t *testing.T) {
	start := time.Now()

	p, cluster := newPruner()
	p.Client = leasedCluster{Client: cluster, renewed: metav1.NewMicroTime(start)}

	for _, elapsed := range []time.Duration{0, 2 * time.Minute, electionTime} {
		p.now = func() time.Time { return start.Add(elapsed) }
		p.warnOfMissingController(t.Context())

		if hasWarned := len(p.warned) > 0; hasWarned != (elapsed == electionTime) {
			t.Errorf("after %s: %v", elapsed, p.warned)
		}
	}
}
